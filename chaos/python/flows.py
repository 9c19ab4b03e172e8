"""Measures flows on nodes of its own: for the table of docs/benchmarks.md.

usage: flows.py together|storm [--binary PATH] [--seconds N] [--without-flows]
       together  three nodes that keep only errors and their flows take the demo: the share of the neighbours of failed
                 traces that is kept, and the times of `linkedTo`, of a search for an order id and of the doctor
       storm     one node takes the demo and failed batches of 128 links: linked traces, the p99 of the demo's exports,
                 memory, and the restart after kill -9. With --without-flows it also runs on Spandrel 0.1.

Needs Python 3 alone, on Linux. Nothing else may use the default ports of a node, or the ports from 3210 to 3223.
"""

from __future__ import annotations

import argparse
import http.client
import json
import pathlib
import random
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from cold import ORDER, Json, Site, wait_until

ERRORS = "policies: [{name: errors, type: status_code, status_codes: [ERROR]}]\n"
DEMO_RATE = 10_000
# In each second of the storm.
FAILURES, PRODUCERS = 100, 1_000
# The decision of the last trace, and the linker's work on it.
SETTLE_SECONDS = 30
MIB = 2**20


@contextmanager
def running(site: Site, *words: object) -> Iterator[subprocess.Popen[bytes]]:
    quiet = subprocess.DEVNULL
    with subprocess.Popen([site.binary, "node", *map(str, words)], stdout=quiet, stderr=quiet) as process:
        try:
            yield process
        finally:
            process.kill()
            site.connection.close()


@contextmanager
def founder(site: Site, policy: str) -> Iterator[subprocess.Popen[bytes]]:
    (site.root / "policy.yaml").write_text(policy)
    flags = ["--data-dir", site.root / "data", "--policy", site.root / "policy.yaml", "--link-addr", "127.0.0.1:3213"]
    with running(site, "start", *flags) as process:
        wait_until(lambda: process.poll() is not None or site.is_ready())
        yield process


def median_ms(site: Site, path: str, questions: list[Json]) -> str:
    times = []
    for question in questions:
        began = time.perf_counter()
        answer = site.json(path, **question)
        times.append(time.perf_counter() - began)
        assert answer.get("traces") or answer.get("examinedTraces"), answer
    return f"{statistics.median(times) * 1e3:.1f} ms"


def together(site: Site, policy: str, seconds: int) -> None:
    with founder(site, policy), ExitStack() as others:
        for port in (3214, 3218):
            names = ("--http-addr", "--otlp-grpc-addr", "--otlp-http-addr", "--link-addr")
            flags = [word for at, name in enumerate(names) for word in (name, f"127.0.0.1:{port + at}")]
            others.enter_context(running(site, "join", "127.0.0.1:3213", "--data-dir", site.root / str(port), *flags))
        wait_until(lambda: "shards have 3" in site.command("node", "status"))
        time.sleep(SETTLE_SECONDS)
        site.demo(1, "--rate", DEMO_RATE, "--duration", f"{seconds}s")
        time.sleep(SETTLE_SECONDS)
        site.connection.close()
        failed = site.json("/v1/traces/search", q="{status=error} && {kind=producer || kind=consumer}", limit=1_000)
        ids = [trace["traceId"] for trace in failed["traces"]]
        flows = [site.json(f"/v1/traces/{trace}/flow", depth=1, include="dropped") for trace in ids]
        traces = [trace for flow in flows for trace in flow["traces"]]
        for name, distance in (("producers of failed consumers", -1), ("consumers of failed producers", 1)):
            states = [trace["state"] for trace in traces if trace["distance"] == distance]
            print(f"{name}: {states.count('kept')} of {len(states)} kept, {states.count('absent')} never sent")
        site.call("/v1/admin/flush", {})
        time.sleep(SETTLE_SECONDS / 3)
        producers = [trace["traceId"] for trace in traces if trace["distance"] == -1 and trace["state"] == "kept"][:50]
        orders = [found[1].decode() for trace in producers if (found := ORDER.search(site.call("/v1/traces/" + trace)))]
        print("linkedTo", median_ms(site, "/v1/traces/search", [{"linkedTo": trace} for trace in producers]))
        print("order id", median_ms(site, "/v1/traces/search", [{"tag": f"app.order.id={order}"} for order in orders]))
        print("doctor, 500 traces", median_ms(site, "/v1/doctor", [{"settled": "true"}] * 5))


def send_storm(seconds: int) -> None:
    """Sends producers, and failed consumers with links to those of the last 30 seconds."""
    numbers, producers = random.Random(1), list[str]()
    connection = http.client.HTTPConnection("127.0.0.1:4318", timeout=60)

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
        body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
        connection.request("POST", "/v1/traces", body, {"content-type": "application/json"})
        connection.getresponse().read()
        time.sleep(max(0, began + (tenth + 1) / 10 - time.monotonic()))


def storm(site: Site, policy: str, seconds: int) -> None:
    with founder(site, policy) as process:
        sender = threading.Thread(target=send_storm, args=(seconds,))
        sender.start()
        latency = site.demo(1, "--rate", DEMO_RATE, "--duration", f"{seconds}s")["latencyMs"]
        sender.join()
        site.connection.close()
        status = pathlib.Path(f"/proc/{process.pid}/status").read_text().splitlines()
        memory = next(int(line.split()[1]) for line in status if line.startswith("RssAnon")) * 1024
        kept = site.metric("spandrel_linked_traces_total", 'outcome="kept"')
        print(f"{kept:.0f} linked traces in {seconds} s, {memory / MIB:.0f} MiB, exports {json.dumps(latency)}")
    began = time.perf_counter()
    with founder(site, policy):
        print(f"ready {time.perf_counter() - began:.2f} s after kill -9")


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
