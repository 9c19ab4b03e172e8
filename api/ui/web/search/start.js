// Instructions for the first span, shown while the node has none.

import { ROOT } from "../lib/address.js";
import { byId, element, fill } from "../lib/dom.js";
import { isPlain, session, tenantOf } from "../lib/session.js";

export async function drawStart() {
  const place = byId("start");
  if (!place.hidden) return;
  place.hidden = false;
  const known = await session;
  const host = location.hostname;
  const http = `http://${host}:${known?.otlpHttpPort ?? 4318}`;
  const grpc = `http://${host}:${known?.otlpGrpcPort ?? 4317}`;
  const settings = [
    `export OTEL_EXPORTER_OTLP_ENDPOINT=${http}`,
    "export OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf",
    "export OTEL_SERVICE_NAME=my-service",
  ];
  let demo = `spandrel demo --spans 1000${known ? ` --endpoint ${grpc}` : ""}`;
  if (known && !isPlain(known)) {
    const tenant = tenantOf(known);
    const header = known.token ? "x-spandrel-token=INGEST_TOKEN" : `x-scope-orgid=${tenant}`;
    settings.push(`export OTEL_EXPORTER_OTLP_HEADERS=${header}`);
    demo = known.token ? `SPANDREL_TOKEN=INGEST_TOKEN ${demo}` : `${demo} --tenant ${tenant}`;
  }
  const proxy =
    "These are the node's own ports. A proxy is in front of it: ask its operator for the address.";
  fill(
    place,
    element("h2", {}, "Send the first span"),
    element(
      "p",
      {},
      "Any OpenTelemetry SDK or Collector sends here. An SDK takes it from its environment:",
    ),
    element("pre", {}, settings.join("\n")),
    element(
      "p",
      {},
      "By gRPC: ",
      element("code", {}, grpc),
      " with ",
      element("code", {}, "OTEL_EXPORTER_OTLP_PROTOCOL=grpc"),
      ".",
    ),
    ROOT ? element("p", {}, proxy) : null,
    element("p", {}, "For some traces to look at: ", element("code", {}, demo)),
    element("p", { class: "soft" }, "This page shows them as soon as they come."),
  );
}
