"""Compares Zipkin's ingest and Jaeger's query API v1 with those of Jaeger itself.

It sends the same spans to a node and to Jaeger: a list in the style of Brave, and a trace of OpenTelemetry's stock Zipkin
exporter. Then it asks both the same questions. The answers must be equal, but for the differences that the functions
`comparable_...` remove; docs/reference/jaeger-api.md lists them. Exits with 1 otherwise.
It starts both servers on free ports of 127.0.0.1.
It is not run by `cargo test`, because it needs Jaeger 1.31 and packages:

    micromamba create -y -p /tmp/jaeger -c conda-forge jaeger-all-in-one=1.31
    python3 -m venv /tmp/zipkin
    /tmp/zipkin/bin/pip install opentelemetry-sdk opentelemetry-exporter-zipkin-json
    /tmp/zipkin/bin/python chaos/python/jaeger.py --binary target/release/spandrel --jaeger /tmp/jaeger/bin/jaeger-all-in-one
"""

import argparse
import base64
import contextlib
import functools
import importlib
import ipaddress
import json
import os
import pathlib
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from nodes import Client, Json, Node, free_addresses
from queues import DEADLINE_SECONDS, POLL_SECONDS, running, wait_for

POLICY = "decision: {idle: 200ms, max_age: 1s}\npolicies:\n- {name: all, type: always_sample}\n"
# The flags of all ports that Jaeger opens. Without them it listens on every interface.
JAEGER_PORTS = [
    "query.http-server.host-port",
    "collector.zipkin.host-port",
    "collector.grpc-server.host-port",
    "collector.http-server.host-port",
    "query.grpc-server.host-port",
    "admin.http.host-port",
    "http-server.host-port",
    "processor.jaeger-binary.server-host-port",
    "processor.jaeger-compact.server-host-port",
    "processor.zipkin-compact.server-host-port",
]
# Jaeger's names of tags, and ours.
RENAMED = {
    "peer.ipv4": "network.peer.address",
    "peer.ipv6": "network.peer.address",
    "peer.port": "network.peer.port",
    "ip": "network.local.address",
    "error.message": "otel.status_description",
}
ONLY_JAEGER = {"internal.span.format"}
ONLY_OURS = {"network.local.port"}
IMPLIED = [("peer.service", ""), ("component", ""), ("span.kind", "internal"), ("otel.status_code", "ERROR")]
# The node of our map for a queue whose spans do not name it.
QUEUE = "(unnamed)"
BEGIN = time.time_ns() // 1_000 - 60_000_000
FAILED, HEALTHY, QUEUED = "463ac35c9f6413ad", "4bf92f3577b34da6a3ce929d0e0e4736", "00000000000000000000000000000abc"


@dataclass
class Backend:
    api: str
    zipkin: str

    def get(self, path: str) -> tuple[int, Json]:
        status, answer = Client(self.api).ask(f"/{path}")
        return status, json.loads(answer)

    def send(self, spans: list[Json]) -> int:
        return Client(self.zipkin).ask("", spans)[0]


@contextlib.contextmanager
def backends(binary: str, jaeger: str) -> Iterator[tuple[Backend, Backend]]:
    """Runs a node and Jaeger."""
    ports = free_addresses(len(JAEGER_PORTS))
    flags = [f"--{flag}={port}" for flag, port in zip(JAEGER_PORTS, ports, strict=True)]
    reference = [jaeger, *flags, f"--reporter.grpc.host-port={ports[2]}"]
    with tempfile.TemporaryDirectory(prefix="spandrel-jaeger-") as name:
        directory = pathlib.Path(name)
        (directory / "policy.yaml").write_text(POLICY)
        # Jaeger would trace its own queries.
        of_jaeger = {"JAEGER_DISABLED": "true"}
        with running(reference, directory / "jaeger.log", of_jaeger):
            for address in (ports[0], ports[5]):
                wait_for(functools.partial(urllib.request.urlopen, f"http://{address}"))
            with Node(binary, "--disk-reserve", "64MiB", "--policy", directory / "policy.yaml") as node:
                ours = Backend(f"http://{node.http}/jaeger/api", f"http://{node.otlp_http}/api/v2/spans")
                yield ours, Backend(f"http://{ports[0]}/api", f"http://{ports[1]}/api/v2/spans")


def span(trace: str, ids: tuple[int, int], service: str, name: str, ms: tuple[int, int], **more: object) -> Json:
    """A span with its id and that of its parent, and with its start and duration."""
    parent = {"parentId": f"{ids[1]:016x}"} if ids[1] else {}
    local = {"serviceName": service, "ipv4": f"10.0.0.{len(service)}", "port": 8080}
    times = {"timestamp": BEGIN + ms[0] * 1_000, "duration": ms[1] * 1_000}
    return {"traceId": trace, "id": f"{ids[0]:016x}", **parent, "name": name, "localEndpoint": local, **times, **more}


def brave_spans() -> list[Json]:
    pay, browser = {"serviceName": "pay", "ipv4": "10.0.0.3", "port": 443}, {"ipv6": "2001:db8::1", "port": 50123}
    retry = [{"timestamp": BEGIN + 30_000, "value": "retry"}]
    declined = {"error": "card declined", "card": "visa", "note": 'ä "😀"\n'}
    return [
        span(FAILED, (1, 0), "gateway", "post /pay", (0, 300), kind="SERVER", remoteEndpoint=browser, tags={"code": "502"}),
        span(FAILED, (2, 1), "gateway", "call", (10, 200), kind="CLIENT", remoteEndpoint=pay, tags={"error": ""}),
        span(FAILED, (2, 1), "pay", "charge", (20, 180), kind="SERVER", shared=True, tags=declined, annotations=retry),
        span(FAILED, (3, 2), "pay", "log", (40, 1), debug=True),
        span(FAILED, (4, 99), "pay", "audit", (50, 5)),
        span(HEALTHY, (1, 0), "gateway", "get /", (1_000, 10), kind="SERVER", tags={"code": "200", "error": "false"}),
        span(QUEUED, (1, 0), "gateway", "send", (2_000, 2), kind="PRODUCER"),
        span(QUEUED, (2, 1), "mail", "receive", (2_100, 20), kind="CONSUMER"),
    ]


def send_with_sdk(endpoints: list[str]) -> str:
    """Sends one trace to each endpoint, and returns its id."""
    # The type check runs without these packages.
    sdk, export, resources, api, zipkin = (
        importlib.import_module(f"opentelemetry.{name}")
        for name in ("sdk.trace", "sdk.trace.export", "sdk.resources", "trace", "exporter.zipkin.json")
    )
    provider = sdk.TracerProvider(resource=resources.Resource.create({"service.name": "shop"}))
    for endpoint in endpoints:
        provider.add_span_processor(export.BatchSpanProcessor(zipkin.ZipkinExporter(endpoint=endpoint)))
    tracer = provider.get_tracer("checkout", "1.0")
    with tracer.start_as_current_span("order", kind=api.SpanKind.SERVER, attributes={"items": 3}) as root:
        root.set_status(api.StatusCode.OK)
        with tracer.start_as_current_span("reserve", kind=api.SpanKind.CLIENT) as child:
            child.add_event("waiting")
            child.set_status(api.StatusCode.ERROR, "sold out")
    provider.shutdown()
    return f"{root.get_span_context().trace_id:032x}"


def comparable_tags(tags: list[Json]) -> list[tuple[str, str, object]]:
    found: dict[str, tuple[str, object]] = {}
    for tag in tags:
        key, kind, value = tag["key"], tag["type"], tag["value"]
        if key == "peer.ipv6":
            kind, value = "string", str(ipaddress.IPv6Address(base64.b64decode(value)))
        if key in ("ip", "peer.ipv4"):
            kind, value = "string", str(ipaddress.IPv4Address(value))
        if (key, value) == ("error", "false"):
            kind, value = "bool", False
        if key not in ONLY_JAEGER | ONLY_OURS and (key, value) not in IMPLIED:
            found[RENAMED.get(str(key), str(key))] = (kind, value)
    return sorted((key, *typed) for key, typed in found.items())


def comparable_span(span: Json, process: Json) -> Json:
    tags, logs = span["tags"] + process["tags"], []
    for log in span["logs"]:
        # Jaeger 1.31 shows the kinds of messaging as the annotations of Zipkin's v1.
        kind = {"ms": "producer", "ws": "producer", "wr": "consumer", "mr": "consumer"}.get(log["fields"][0]["value"])
        if kind:
            tags.append({"key": "span.kind", "type": "string", "value": kind})
        else:
            logs.append(log)
    same = {key: value for key, value in span.items() if key not in ("flags", "warnings", "processID")}
    return {**same, "service": process["serviceName"], "tags": comparable_tags(tags), "logs": logs}


def comparable_trace(trace: Json) -> Json:
    spans = [comparable_span(one, trace["processes"][one["processID"]]) for one in trace["spans"]]
    return {**trace, "processes": None, "spans": sorted(spans, key=lambda one: (one["startTime"], one["spanID"]))}


def comparable_dependencies(body: Json) -> Json:
    """Joins the edges into and out of the queue, if their counts agree."""
    into, out = ([edge for edge in body["data"] if edge[end] == QUEUE] for end in ("child", "parent"))
    joined = [{**a, "child": b["child"]} for a, b in zip(into, out, strict=True) if a["callCount"] == b["callCount"]]
    return {**body, "data": [edge for edge in body["data"] if edge not in into + out] + joined}


def comparable_answer(backend: Backend, path: str) -> Json:
    status, body = backend.get(path)
    if path.startswith("dependencies"):
        if backend.api.endswith("/jaeger/api"):
            # Jaeger's total is 0, and ours must be the number of edges.
            body["total"] -= len(body["data"])
        body = comparable_dependencies(body)
    data = [comparable_trace(one) if isinstance(one, dict) and "spans" in one else one for one in body["data"] or []]
    errors = [{**error, "msg": None} for error in body["errors"] or []]
    return {**body, "status": status, "data": sorted(data, key=lambda one: json.dumps(one, sort_keys=True)), "errors": errors}


def questions(of_sdk: str) -> list[str]:
    searches: list[Json] = [
        *({"service": service} for service in ("gateway", "pay", "mail", "shop", "nobody")),
        {"service": "gateway", "limit": 2},
        {"service": "gateway", "operation": "post /pay"},
        {"service": "gateway", "operation": "charge"},
        {"service": "gateway", "minDuration": "250ms"},
        {"service": "pay", "minDuration": "250ms"},
        {"service": "gateway", "minDuration": "5ms", "maxDuration": "10ms"},
        {"service": "gateway", "tags": '{"error":"true"}'},
        {"service": "gateway", "tags": '{"error":"true","code":"502"}'},
        {"service": "pay", "tags": '{"card":"visa","span.kind":"server"}'},
        {"service": "pay", "tags": '{"card":"vis"}'},
        {"service": "pay", "tag": "event:retry"},
        {"service": "gateway", "tag": ["code:200", "span.kind:server"]},
        {"service": "shop", "tag": "error:true"},
        {"service": "gateway", "start": BEGIN + 900_000, "end": BEGIN + 1_500_000, "lookback": "custom", "maxDuration": ""},
        {"service": "gateway", "start": BEGIN - 2_000, "end": BEGIN - 1_000},
        {"service": "gateway", "minDuration": "soon"},
        {"service": "gateway", "minDuration": "2s", "maxDuration": "1s"},
        {"service": "gateway", "tags": "error=true"},
        {"traceID": [FAILED, HEALTHY, "12"]},
    ]
    return [
        "services",
        *(f"services/{service}/operations" for service in ("gateway", "pay", "nobody")),
        "operations?service=pay&spanKind=server",
        "operations",
        *(f"traces/{trace}" for trace in (FAILED, HEALTHY, QUEUED, "abc", of_sdk, f"{FAILED}?raw=true", "12", "xyz")),
        *(f"traces?{urllib.parse.urlencode(search, doseq=True)}" for search in searches),
        # This comes last, because Jaeger changes the ids of its stored shared spans while it answers.
        f"dependencies?endTs={BEGIN // 1_000 + 600_000}&lookback=3600000",
    ]


def eventually(holds: Callable[[], bool]) -> None:
    """Waits for a condition, but not beyond the deadline: the comparison then shows what is wrong."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not holds() and time.monotonic() < deadline:
        time.sleep(POLL_SECONDS)


def compare(ours: Backend, theirs: Backend) -> bool:
    is_equal = ours.send(brave_spans()) == theirs.send(brave_spans()) == 202
    paths = questions(send_with_sdk([ours.zipkin, theirs.zipkin]))
    # Jaeger stores spans after it has answered, and a node counts calls when their trace has ended.
    eventually(lambda: "shop" in (theirs.get("services")[1]["data"] or []))
    eventually(lambda: {"pay", "mail"} <= {edge["child"] for edge in ours.get(paths[-1])[1]["data"] or []})
    for path in paths:
        found, expected = comparable_answer(ours, path), comparable_answer(theirs, path)
        print(f"{'ok    ' if found == expected else 'FAILED'} {found['status']} with {len(found['data'])}: {path}")
        if found != expected:
            is_equal = False
            print(f"  ours:   {json.dumps(found, sort_keys=True)}\n  Jaeger: {json.dumps(expected, sort_keys=True)}")
    return is_equal


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/spandrel", type=os.path.abspath)
    parser.add_argument("--jaeger", required=True, type=os.path.abspath, help="the program jaeger-all-in-one")
    arguments = parser.parse_args()
    with backends(arguments.binary, arguments.jaeger) as (ours, theirs):
        return 0 if compare(ours, theirs) else 1


if __name__ == "__main__":
    sys.exit(main())
