// Follows the manual: "Two teams on one cluster", and then its nginx block.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { connect } from "node:http2";
import { request } from "node:https";
import { join } from "node:path";
import { buffer, text } from "node:stream/consumers";
import { fromManual, shell } from "./manual.js";
import { startNginx } from "./nginx.js";
import { freePorts } from "./program.js";

const TOKEN = /spandrel-(?:ingest|read|admin)-\S+/g;

/** The manual's block with the ports and the certificate of this test, and nothing else changed. */
async function nginxBlock(program, port) {
  let block = await fromManual("operating/proxy.md", "nginx", "nginx");
  for (const [written, here] of [
    ["listen 443", `listen 127.0.0.1:${port}`],
    ["/etc/nginx/tls/tools.example", join(program.directory, "tls/node")],
    ["http://127.0.0.1:3200$", `${program.url}$`],
    ["http://127.0.0.1:4318/", `${program.otlpUrl}/`],
    ["127.0.0.1:4317;", `${program.otlpGrpc};`],
  ]) {
    assert.ok(block.includes(written), `the block has no ${written}`);
    block = block.replaceAll(written, () => here);
  }
  return block;
}

/** Sets a new program up. Everything that is returned goes through nginx. */
export async function setUpTwoTeams(program) {
  const others = await shell(
    program,
    `spandrel cluster ca init --dir authority
    spandrel cluster ca issue --dir authority --host localhost --out tls
    spandrel token create --role read --tenant '*' --name operators
    spandrel token create --role admin --name administrators`,
  );
  const [all, admin] = others.match(TOKEN);
  const recipe = await fromManual("operating/tenants.md", "Two teams on one cluster", "sh");
  const created = (await shell(program, recipe)).match(TOKEN);
  const ofRole = (role) => created.filter((token) => token.startsWith(`spandrel-${role}-`));
  const team = (at) => ({ ingest: ofRole("ingest")[at], read: ofRole("read")[at] });

  const [port] = await freePorts(1);
  const stop = await startNginx(program.directory, await nginxBlock(program, port), port);
  const origin = `https://localhost:${port}`;
  const authority = join(program.directory, "tls/ca.pem");
  const ca = await readFile(authority);
  return {
    origin,
    url: `${origin}/traces`,
    tokens: { shop: team(0), billing: team(1), all, admin },
    stop,
    /** Runs `spandrel` with these arguments. */
    command: (line, token) =>
      shell(program, `spandrel ${line}`, {
        SPANDREL_ADDR: `${origin}/traces`,
        SPANDREL_CA: authority,
        ...(token && { SPANDREL_TOKEN: token }),
      }),
    /** Asks for a service's probability by gRPC without a token, as Java's sampler does. */
    askAsSampler: async (service) => {
      const session = connect(origin, { ca, family: 4 });
      const call = session.request({
        ":method": "POST",
        ":path": "/jaeger.api_v2.SamplingManager/GetSamplingStrategy",
        "content-type": "application/grpc",
        te: "trailers",
      });
      const head = Buffer.from([0, 0, 0, 0, service.length + 2, 0x0a, service.length]);
      call.end(Buffer.concat([head, Buffer.from(service)]));
      const answer = await buffer(call);
      session.close();
      return answer.readDoubleLE(answer.length - 8);
    },
    /** Sends a request to a path of the node, and returns the status and the text of the response. */
    ask: (method, path, { token, body } = {}) =>
      new Promise((resolve, reject) => {
        const headers = { "content-type": "application/json" };
        if (token) headers["x-spandrel-token"] = token;
        const answered = async (response) =>
          resolve({ status: response.statusCode, text: await text(response) });
        request(`${origin}/traces${path}`, { method, headers, ca, family: 4 }, answered)
          .on("error", reject)
          .end(body && JSON.stringify(body));
      }),
  };
}
