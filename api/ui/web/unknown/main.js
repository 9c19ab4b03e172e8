// The page for an address that the node does not know.

import { startOpenFrame } from "../lib/frame.js";

startOpenFrame();
