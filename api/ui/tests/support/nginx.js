// Starts the installed nginx in front of a program.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, writeFile } from "node:fs/promises";
import { connect } from "node:net";
import { userInfo } from "node:os";
import { delimiter, join } from "node:path";
import { isExecutable } from "./browser.js";
import { waitFor } from "./wait.js";

/** The path of nginx, or `undefined`. Debian installs it outside of the PATH of ordinary users. */
export const NGINX = [...(process.env.PATH ?? "").split(delimiter), "/usr/sbin"]
  .map((directory) => join(directory, "nginx"))
  .find(isExecutable);

/** Runs nginx with `http` as the content of its `http` block, until it listens on `port`. Returns a function that stops it. */
export async function startNginx(directory, http, port) {
  const home = join(directory, `nginx-${port}`);
  await mkdir(home);
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
    (name) => `${name}_temp_path ${join(home, name)};`,
  );
  const settings = [
    // One process, which keeps the user that owns the directory.
    `daemon off; master_process off; user ${userInfo().username};`,
    `pid ${join(home, "pid")}; error_log stderr; events {}`,
    `http { access_log off; ${temporary.join(" ")}\n${http}\n}`,
  ];
  const file = join(home, "nginx.conf");
  await writeFile(file, settings.join("\n"));
  const child = spawn(NGINX, ["-p", home, "-c", file], { stdio: ["ignore", "ignore", "pipe"] });
  let log = "";
  child.stderr.on("data", (text) => {
    log += text;
  });
  const ended = once(child, "close");
  process.once("exit", () => child.kill("SIGKILL"));
  await waitFor("nginx to listen", () => child.exitCode !== null || accepts(port));
  if (child.exitCode !== null) throw new Error(`nginx did not start: ${log}`);
  return async () => {
    child.kill("SIGKILL");
    await ended;
  };
}

async function accepts(port) {
  const socket = connect(port, "127.0.0.1");
  await once(socket, "connect");
  socket.destroy();
  return true;
}
