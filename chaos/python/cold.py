"""Measures the cold tier with a node of its own and a directory as the store: for the table of docs/internals/benchmarks.md.

usage: cold.py cost|months [--binary PATH] [--spans N] [--hours N] [--every N] [--faketime LIBRARY]
       cost    takes spans in a past hour, and archives them beside exports: processor time, bytes, the p99 of exports,
               and then the requests of fetches and searches
       months  fills and moves many hours: the fetch of a hot trace before and after, and an order id in a week

Needs Python 3 on Linux, and the library of Debian's package `faketime`, which sets the node's clock back. The data lies in
a temporary directory.
"""

from __future__ import annotations

import argparse
import json
import os
import pathlib
import re
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from nodes import FAKETIME, Json, Node, disk_bytes

ORDER = re.compile(rb'"key":"app\.order\.id","value":\{"stringValue":"([^"]+)"')
# A fifth of what a node can take, so that exports show a disturbance and no overload.
EXPORT_RATE = 15_000
FETCHES = 1_000
HOUR = 3_600


class Site:
    """A data directory and a store, and the node that runs on them."""

    running: Node

    def __init__(self, binary: str, directory: str, faketime: str) -> None:
        self.binary, self.faketime = binary, faketime
        self.root = pathlib.Path(directory)
        (self.root / "store").mkdir()

    def disk_bytes(self, folder: str) -> int:
        return disk_bytes(self.root / folder)

    def set_back(self, hours: int) -> dict[str, str]:
        """Sets the clock of the programs that run with the returned environment."""
        (self.root / "next").write_text(f"-{hours}h\n")
        (self.root / "next").replace(self.root / "clock")
        clock = {"FAKETIME_TIMESTAMP_FILE": str(self.root / "clock"), "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        return {"LD_PRELOAD": self.faketime, **clock}

    def demo(self, seed: int, *flags: object, env: dict[str, str] | None = None) -> Json:
        report: Json = json.loads(self.running.run("demo", "--grouping", "trace", "--json", "--seed", seed, *flags, env=env))
        return report

    @contextmanager
    def node(self, env: dict[str, str] | None = None) -> Iterator[Node]:
        self.running = Node(self.binary, "--keep-all", "--retention", "100d", data=self.root / "data", env=env, keep_alive=True)
        with self.running as node:
            yield node
            node.stop()

    def flush(self) -> None:
        wait_until(lambda: self.running.json("/v1/status")["openTraces"] == 0)
        self.running.flush()

    def is_idle(self) -> bool:
        """Whether the node uses hardly any processor time for longer than a round of its sweeper."""
        before = self.running.cpu_seconds()
        time.sleep(12)
        self.running.connection.close()
        return self.running.cpu_seconds() - before < 0.5

    def search(self, hours: tuple[int, int], **parameters: object) -> Json:
        """Searches from and to so many hours ago."""
        first, last = (int(time.time()) - ago * HOUR for ago in hours)
        return self.running.json("/v1/traces/search", **{"from": first, "to": last, "hints": "false", **parameters})

    def trace_ids(self, hours: tuple[int, int]) -> list[str]:
        return [trace["traceId"] for trace in self.search(hours, limit=FETCHES)["traces"]]

    def fetch(self, ids: list[str]) -> str:
        """Describes the fetches of some traces."""
        times, before = [], self.running.metric("spandrel_cold_requests_total")
        for trace_id in ids:
            began = time.perf_counter()
            self.running.ask("/v1/traces/" + trace_id)
            times.append(time.perf_counter() - began)
        requests = self.running.metric("spandrel_cold_requests_total") - before
        return f"median {statistics.median(times) * 1e3:.2f} ms, {requests:.0f} requests for {len(ids)} fetches"

    def order_id(self, hours: tuple[int, int]) -> str:
        found = (ORDER.search(self.running.ask("/v1/traces/" + trace_id)[1]) for trace_id in self.trace_ids(hours))
        return next(match[1].decode() for match in found if match)

    def describe(self, hours: tuple[int, int], **parameters: object) -> str:
        """Describes a search."""
        began = time.perf_counter()
        answer = self.search(hours, **parameters)
        took, receipt = (time.perf_counter() - began) * 1e3, answer["receipt"]
        return f"{len(answer['traces'])} traces in {took:.0f} ms, complete {receipt['complete']}, {receipt.get('cold')}"


def wait_until(holds: Callable[[], bool]) -> None:
    while not holds():
        time.sleep(0.01)


def unknown_ids() -> list[str]:
    return [os.urandom(16).hex() for _ in range(FETCHES)]


def cost(site: Site, spans: int) -> None:
    past = site.set_back(3)
    with site.node(past) as node:
        sent = site.demo(2, "--rate", 60_000, "--spans", spans, env=past)
        spans = int(sent["acknowledgedSpans"])
        site.flush()
        print(f"taking {spans} spans: {node.cpu_seconds() / spans * 1e6:.2f} us each")
    with site.node() as node:
        wait_until(site.is_idle)
        hot = site.disk_bytes("data/blocks") + site.disk_bytes("data/values")
        order, ids = site.order_id((4, 2)), site.trace_ids((4, 2))

        def exports(seed: int, seconds: int) -> str:
            return json.dumps(site.demo(seed, "--rate", EXPORT_RATE, "--duration", f"{seconds}s")["latencyMs"])

        # Beside exports, archiving gets a quarter of the cores. With two, it lasts about as long as these.
        seconds = max(5, round(spans * 3e-6))
        print("exports before:", exports(3, seconds))
        node.run("cold", "on", f"file://{site.root}/store")
        wait_until(lambda: node.metric("spandrel_stage_cpu_nanoseconds_total", stage="archive") > 1e8)
        print("exports while it archives:", exports(4, seconds))
        print("  it had ended before them:", node.json("/v1/admin/cold")["archives"] > 0)
        wait_until(lambda: node.json("/v1/admin/cold")["archives"] > 0)
        print("exports afterwards:", exports(5, seconds))
        node.connection.close()
        nanos = node.metric("spandrel_stage_cpu_nanoseconds_total", stage="archive")
        print(f"counting and building archives: {nanos / spans / 1e3:.2f} us a span")
        print(f"bytes a span: {hot / spans:.1f} in block and value index, {site.disk_bytes('store') / spans:.1f} archived")
        print(f"  and {site.disk_bytes('data/cold') / spans:.2f} in the catalogue")
        site.flush()
        wait_until(site.is_idle)
        before, archived = node.cpu_seconds(), int(node.json("/v1/admin/cold")["spans"])
        node.run("cold", "move", "--now")
        moved = int(node.json("/v1/admin/cold")["spans"]) - archived
        print(f"moving {moved} more, with writing and reading back: {(node.cpu_seconds() - before) / moved * 1e6:.2f} us each")
        print("a moved trace:", site.fetch(ids[:1]), "; more of them:", site.fetch(ids))
        print("an unknown id:", site.fetch(unknown_ids()))
        print("an order id:", site.describe((4, 2), tag=f"app.order.id={order}"))
        print("errors:", site.describe((4, 2), status="error"))
        print("nothing, in all summaries:", site.describe((4, 2), service="none", operation="none"))
        began, first = time.perf_counter(), int(time.time()) - 4 * HOUR
        query = {"q": "{} | rate() by (resource.service.name)", "from": first, "to": first + 2 * HOUR}
        receipt = node.json("/v1/query/series", **query)["receipt"]
        print(f"series: {time.perf_counter() - began:.2f} s, complete {receipt['complete']}, {receipt.get('cold')}")
        began = time.perf_counter()
        counted = node.json("/v1/traces/distribution", **{"from": first, "to": first + 2 * HOUR})
        print(f"distribution: {time.perf_counter() - began:.2f} s, {counted['receipt'].get('cold')}")
        print(f"  {counted['traces']} of {sent['traces']} traces, an estimate: {counted['isEstimate']}")


def months(site: Site, hours: int, every: int, spans: int) -> None:
    with site.node({**site.set_back(hours + 2), "FAKETIME_NO_CACHE": "1"}) as node:
        node.run("cold", "on", f"file://{site.root}/store", "--after", "1h")
        for ago in (ago for ago in range(hours + 2, 2, -1) if ago <= 170 or ago % every == 3 % every):
            site.demo(ago, "--rate", 0, "--spans", spans, env=site.set_back(ago))
            site.flush()
            if ago % 24 == 3:
                node.run("cold", "move", "--now")
    (site.root / "data").rename(site.root / "archived")
    (site.root / "data").mkdir()
    for name in ("without archives", "with archives"):
        with site.node() as node:
            site.demo(1, "--rate", 60_000, "--spans", 100_000)
            site.flush()
            wait_until(site.is_idle)
            ids = site.trace_ids((1, 0))
            print(f"{name}: a hot trace: {site.fetch(ids)}; an unknown id: {site.fetch(unknown_ids())}")
            if name == "with archives":
                print({key: node.json("/v1/admin/cold")[key] for key in ("archives", "spans", "bytes")})
                order = site.order_id((170, 168))
                print("an order id in a week:", site.describe((170, 2), tag=f"app.order.id={order}"))
        if name == "without archives":
            (site.root / "data").rename(site.root / "empty")
            (site.root / "archived").rename(site.root / "data")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["cost", "months"])
    parser.add_argument("--binary", default="target/release/spandrel")
    parser.add_argument("--faketime", default=FAKETIME)
    parser.add_argument("--spans", type=int, help="3 million for `cost`; for `months` 200 an hour")
    parser.add_argument("--hours", type=int, default=90 * 24)
    parser.add_argument("--every", type=int, default=1, help="before the last week, fill only one in so many hours")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        site = Site(arguments.binary, directory, arguments.faketime)
        if arguments.what == "cost":
            cost(site, arguments.spans or 3_000_000)
        else:
            months(site, arguments.hours, arguments.every, arguments.spans or 200)


if __name__ == "__main__":
    main()
