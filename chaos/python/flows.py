"""Measures flows on nodes of its own: for the table of docs/internals/benchmarks.md.

usage: flows.py together|storm [--binary PATH] [--seconds N] [--without-flows]
       together  three nodes that keep only errors and their flows take the demo: the share of the neighbours of failed
                 traces that is kept, and the times of `linkedTo`, of a search for an order id and of the doctor
       storm     one node takes the demo and failed batches of 128 links: linked traces, the p99 of the demo's exports,
                 memory, and the restart after kill -9. With --without-flows it also runs on Spandrel 0.1.

Needs Python 3 alone, on Linux.
"""

from __future__ import annotations

import argparse
import json
import random
import statistics
import tempfile
import threading
import time
from contextlib import ExitStack

from cold import ORDER, Site, wait_until
from nodes import Client, Json, Node

ERRORS = "policies: [{name: errors, type: status_code, status_codes: [ERROR]}]\n"
DEMO_RATE = 10_000
# In each second of the storm.
FAILURES, PRODUCERS = 100, 1_000
# The decision of the last trace, and the linker's work on it.
SETTLE_SECONDS = 30
MIB = 2**20


def founder(site: Site, policy: str) -> Node:
    (site.root / "policy.yaml").write_text(policy)
    site.running = Node(site.binary, "--policy", site.root / "policy.yaml", data=site.root / "data", keep_alive=True)
    return site.running


def median_ms(node: Node, path: str, questions: list[Json]) -> str:
    times = []
    for question in questions:
        began = time.perf_counter()
        answer = node.json(path, **question)
        times.append(time.perf_counter() - began)
        assert answer.get("traces") or answer.get("examinedTraces"), answer
    return f"{statistics.median(times) * 1e3:.1f} ms"


def together(site: Site, policy: str, seconds: int) -> None:
    with founder(site, policy) as node, ExitStack() as others:
        for name in ("2", "3"):
            others.enter_context(Node(site.binary, join=node, data=site.root / name))
        wait_until(lambda: "shards have 3" in node.run("node", "status"))
        time.sleep(SETTLE_SECONDS)
        site.demo(1, "--rate", DEMO_RATE, "--duration", f"{seconds}s")
        time.sleep(SETTLE_SECONDS)
        node.connection.close()
        failed = node.json("/v1/traces/search", q="{status=error} && {kind=producer || kind=consumer}", limit=1_000)
        ids = [trace["traceId"] for trace in failed["traces"]]
        flows = [node.json(f"/v1/traces/{trace}/flow", depth=1, include="dropped") for trace in ids]
        traces = [trace for flow in flows for trace in flow["traces"]]
        for name, distance in (("producers of failed consumers", -1), ("consumers of failed producers", 1)):
            states = [trace["state"] for trace in traces if trace["distance"] == distance]
            print(f"{name}: {states.count('kept')} of {len(states)} kept, {states.count('absent')} never sent")
        node.flush()
        time.sleep(SETTLE_SECONDS / 3)
        producers = [trace["traceId"] for trace in traces if trace["distance"] == -1 and trace["state"] == "kept"][:50]
        orders = [found[1].decode() for trace in producers if (found := ORDER.search(node.ask("/v1/traces/" + trace)[1]))]
        print("linkedTo", median_ms(node, "/v1/traces/search", [{"linkedTo": trace} for trace in producers]))
        print("order id", median_ms(node, "/v1/traces/search", [{"tag": f"app.order.id={order}"} for order in orders]))
        print("doctor, 500 traces", median_ms(node, "/v1/doctor", [{"settled": "true"}] * 5))


def send_storm(node: Node, seconds: int) -> None:
    """Sends producers, and failed consumers with links to those of the last 30 seconds."""
    numbers, producers = random.Random(1), list[str]()
    connection = Client(node.otlp_http, keep_alive=True)

    def span(kind: int, **more: object) -> Json:
        ids = {"traceId": f"{numbers.getrandbits(128):032x}", "spanId": f"{1:016x}"}
        now = str(time.time_ns())
        return {**ids, "name": "storm", "kind": kind, "startTimeUnixNano": now, "endTimeUnixNano": now, **more}

    def failure() -> Json:
        links = [{"traceId": trace, "spanId": f"{1:016x}"} for trace in numbers.choices(producers, k=128)]
        return span(5, status={"code": 2}, links=links)

    began = time.monotonic()
    for tenth in range(seconds * 10):
        spans = [span(4) for _ in range(PRODUCERS // 10)]
        producers = [*producers[-30 * PRODUCERS :], *(one["traceId"] for one in spans)]
        spans += [failure() for _ in range(FAILURES // 10)]
        connection.ask("/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
        time.sleep(max(0, began + (tenth + 1) / 10 - time.monotonic()))


def storm(site: Site, policy: str, seconds: int) -> None:
    with founder(site, policy) as node:
        sender = threading.Thread(target=send_storm, args=(node, seconds))
        sender.start()
        latency = site.demo(1, "--rate", DEMO_RATE, "--duration", f"{seconds}s")["latencyMs"]
        sender.join()
        node.connection.close()
        memory = node.anonymous_bytes()
        kept = node.metric("spandrel_linked_traces_total", outcome="kept")
        print(f"{kept:.0f} linked traces in {seconds} s, {memory / MIB:.0f} MiB, exports {json.dumps(latency)}")
        node.kill()
        node.start()
        print(f"ready {node.ready_seconds:.2f} s after kill -9")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["together", "storm"])
    parser.add_argument("--binary", default="target/release/spandrel")
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--without-flows", action="store_true")
    arguments = parser.parse_args()
    policy = ERRORS + ("" if arguments.without_flows else "flows: {}\n")
    with tempfile.TemporaryDirectory(prefix="spandrel-flows-", dir=".") as directory:
        measure = {"together": together, "storm": storm}[arguments.what]
        measure(Site(arguments.binary, directory, faketime=""), policy, arguments.seconds)


if __name__ == "__main__":
    main()
