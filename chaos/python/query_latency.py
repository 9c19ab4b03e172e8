"""Latencies of queries to a node that holds the demonstration traffic, as a table of docs/internals/benchmarks.md.

usage: query_latency.py [HOST:PORT]    (default 127.0.0.1:3200; needs Python 3 alone)

Queries are sent one after the other. No two are equal: their order ids, trace ids and times are those of stored traces,
spread over all that the node holds. Keep the node idle meanwhile.
"""

from __future__ import annotations

import argparse
import itertools
import json
import random
import re
import urllib.parse
from typing import Any, Sequence

from nodes import Client

PARSER = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
PARSER.add_argument("host", nargs="?", default="127.0.0.1:3200")
HOST = PARSER.parse_args().host
QUERIES = 300
PAGE = 1_000
# A structure that no trace has takes seconds, which would make a run last an hour and changes no median.
TIMEOUT_MS = 400
HELD = "last=30d"
ORDER = re.compile(rb'"key":"app\.order\.id","value":\{"stringValue":"([^"]+)"')
# Name, query and spans of each set. Those without spans are answered like the native searches of the same name.
TRACEQL = [
    ("TraceQL: status code 404", "{ span.http.response.status_code = 404 }", 0),
    ("TraceQL: service", "{ SERVICE }", 0),
    ("TraceQL: service and error", "{ SERVICE && status = error }", 0),
    ("TraceQL: longer than a second", "{ traceDuration >= 1s }", 0),
    ("TraceQL: service and error, with spans", "{ SERVICE && status = error }", 3),
    ("structure: an error below a service", "{ SERVICE } >> { status = error }", 3),
    ("structure: a call to a service", "{ kind = client } > { SERVICE }", 3),
    ("structure: errors without one below", "{ status = error } !< { status = error }", 3),
    ("pipeline: several spans of a service", "{ SERVICE } | count() > 1", 3),
]

get = Client(HOST, keep_alive=True).timed


def search(conditions: Sequence[tuple[str, object]]) -> str:
    """The path of a search. Conditions are pairs of a parameter and its value."""
    return f"/v1/traces/search?{urllib.parse.urlencode(conditions)}"


def held_traces() -> list[dict[str, Any]]:
    """All traces, newest first."""
    traces: list[dict[str, Any]] = []
    cursor: str | None = ""
    while cursor is not None:
        _, status, body = get(f"/v1/traces/search?{HELD}&limit={PAGE}{cursor}")
        if status != 200:
            raise SystemExit(body.decode())
        page = json.loads(body)
        traces += page["traces"]
        cursor = page["nextCursor"] and f"&cursor={page['nextCursor']}"
    return traces


def spread(traces: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Traces from all times, in random order."""
    chosen = [traces[number * len(traces) // QUERIES] for number in range(QUERIES)]
    random.shuffle(chosen)
    return chosen


def show(name: str, paths: list[str]) -> None:
    """Sends the queries and prints a row. A query that the node does not know gives none."""
    responses = [get(path) for path in paths]
    if responses[0][1] == 400:
        return
    found = 0
    for _, status, body in responses:
        if status not in (200, 404):
            raise SystemExit(f"{name}: {body.decode()}")
        response = json.loads(body)
        found += len(response["traces"]) if "traces" in response else status == 200
    ordered = sorted(milliseconds for milliseconds, _, _ in responses)
    p50, p99 = ordered[len(ordered) // 2], ordered[len(ordered) * 99 // 100]
    print(f"| {name} | {p50:.1f} | {p99:.1f} | {found / len(responses):.1f} |", flush=True)


def show_traceql(moments: list[list[tuple[str, str]]]) -> None:
    """Prints the rows of searches in TraceQL. In each query SERVICE is the service of the moment."""
    for name, query, spans_per_set in TRACEQL:
        paths = []
        for *times, (_, service) in moments:
            text = query.replace("SERVICE", f"resource.service.name = {json.dumps(service)}")
            paths.append(search([*times, ("q", text), ("spss", spans_per_set), ("timeoutMs", TIMEOUT_MS)]))
        show(name, paths)


def main() -> None:
    random.seed(1)
    traces = held_traces()
    if len(traces) < QUERIES:
        raise SystemExit(f"the node holds {len(traces)} traces, {QUERIES} are needed")
    spans = sum(trace["spanCount"] for trace in traces)
    bought = [trace for trace in traces if trace["rootOperation"] == "POST /api/v1/checkout"]
    pages = [get(f"/v1/traces/{trace['traceId']}")[2] for trace in spread(bought)]
    orders = [found[1].decode() for found in map(ORDER.search, pages) if found]
    absent = [f"ord-{random.getrandbits(48):012x}" for _ in range(QUERIES)]
    services = json.loads(get(f"/v1/services?{HELD}")[2])["services"]
    # A search for common things looks at the newest traces before a moment.
    moments = [
        [("from", traces[-1]["startTime"]), ("to", trace["startTime"]), ("service", service)]
        for trace, service in zip(spread(traces), itertools.cycle(services))
    ]
    held = urllib.parse.parse_qsl(HELD)
    print(f"| {spans:,} spans in {len(traces):,} traces | p50 ms | p99 ms | found |")
    print("|---|---|---|---|")
    show("one order id", [search([*held, ("tag", f"app.order.id:{order}")]) for order in orders])
    show("the same in any attribute", [search([*held, ("value", order)]) for order in orders])
    show("an order id that does not exist", [search([*held, ("tag", f"app.order.id:{order}")]) for order in absent])
    plain = ("hints", "false")
    show("the same without hints", [search([*held, ("tag", f"app.order.id:{order}-"), plain]) for order in absent])
    show("status code 404", [search([*moment[:2], ("tag", "http.response.status_code:404")]) for moment in moments])
    show("service", [search(moment) for moment in moments])
    show("service and error", [search([*moment, ("status", "error")]) for moment in moments])
    show("the same without hints", [search([*moment, ("status", "error"), plain]) for moment in moments])
    show("longer than a second", [search([*moment[:2], ("minDurationMs", 1_000)]) for moment in moments])
    show_traceql(moments)
    show("trace by id", [f"/v1/traces/{trace['traceId']}" for trace in spread(traces)])
    show("trace by unknown id", [f"/v1/traces/{random.getrandbits(128):032x}" for _ in range(QUERIES)])


main()
