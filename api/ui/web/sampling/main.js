// The page of the sampling policies: their results, the editor, and the cost of the kept traces.

import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { startCost } from "./cost.js";
import { drawOutcomes } from "./outcomes.js";
import { startPolicy } from "./policy.js";

startFrame();
listen([]);
drawOutcomes();
startPolicy();
startCost();
