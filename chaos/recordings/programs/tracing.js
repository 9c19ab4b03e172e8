// Node.js loads this before a program. Every instrumentation has its default settings.
/** @type {typeof import("@fastify/otel")} */
const fastifyOtel = require(process.env.NESTING ? "fastify-otel-nesting" : "@fastify/otel");
const { AmqplibInstrumentation } = require("@opentelemetry/instrumentation-amqplib");
const { ExpressInstrumentation } = require("@opentelemetry/instrumentation-express");
const { GraphQLInstrumentation } = require("@opentelemetry/instrumentation-graphql");
const { GrpcInstrumentation } = require("@opentelemetry/instrumentation-grpc");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { UndiciInstrumentation } = require("@opentelemetry/instrumentation-undici");
const { NodeSDK, resources } = require("@opentelemetry/sdk-node");

const sdk = new NodeSDK({
  resourceDetectors: [resources.envDetector],
  instrumentations: [
    new AmqplibInstrumentation(),
    new ExpressInstrumentation(),
    new fastifyOtel.FastifyOtelInstrumentation({ registerOnInitialization: true }),
    new GraphQLInstrumentation(),
    new GrpcInstrumentation(),
    new HttpInstrumentation(),
    new UndiciInstrumentation(),
  ],
});
sdk.start();
process.once("SIGINT", () => sdk.shutdown().then(() => process.exit()));
