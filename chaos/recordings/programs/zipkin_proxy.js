// A proxy under Zipkin's own library, in which the client and the server of a call share a span id.
// With START, it first makes a call of its own, so that the root of a trace is shared too.
const express = require("express");
const { BatchRecorder, ExplicitContext, Tracer, jsonEncoder } = require("zipkin");
const { expressMiddleware } = require("zipkin-instrumentation-express");
// @ts-expect-error This package has no types.
const wrapFetch = require("zipkin-instrumentation-fetch");
const { HttpLogger } = require("zipkin-transport-http");

const endpoint = String(process.env.OTEL_EXPORTER_ZIPKIN_ENDPOINT);
const logger = new HttpLogger({ endpoint, jsonEncoder: jsonEncoder.JSON_V2 });
const tracer = new Tracer({
  ctxImpl: new ExplicitContext(),
  recorder: new BatchRecorder({ logger }),
  localServiceName: process.env.OTEL_SERVICE_NAME,
});
/** @type {(path: string) => Promise<Response>} */
const call = (path) => wrapFetch(fetch, { tracer })(`http://${process.env.PEER}${path}`);

const app = express();
app.use(expressMiddleware({ tracer }));
app.get("/prices/:item", async (request, response) => {
  response.sendStatus((await call(request.url)).ok ? 200 : 502);
});
Promise.resolve(process.env.START && call(process.env.START)).then(() => {
  const server = app.listen(Number(process.env.PORT), "127.0.0.1");
  // @ts-expect-error The types lack the method that sends the remaining spans.
  process.once("SIGINT", () => server.close(() => logger.processQueue(fetch)));
});
