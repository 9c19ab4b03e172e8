// The help desk's mailer begins its own traces, in which it calls an outside host.
const { createServer } = require("node:net");
const { trace } = require("@opentelemetry/api");

setInterval(() => {
  trace.getTracer("mailer").startActiveSpan("send notifications", async (span) => {
    await (await fetch(`http://${process.env.PEER}/v1/mail`, { method: "POST" })).text();
    span.end();
  });
}, 400);
// The recorder waits for this port.
createServer().listen(Number(process.env.PORT), "127.0.0.1");
