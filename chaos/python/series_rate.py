"""Spans per second and core of queries for time series, on a node that holds the demonstration traffic in blocks.

usage: series_rate.py [HOST:PORT] [--runs N]    (default 127.0.0.1:3200; needs Python 3 alone)

Send `spandrel demo --rate 60000 --grouping trace --seed 2 --duration 100s` to a node that keeps everything, call
`POST /v1/admin/flush`, and keep the node idle. The processor time is what the node reports for its stage `query`, so it
leaves out the network and the encoding of the answer.
"""

from __future__ import annotations

import argparse
import statistics
import time
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any

from nodes import Client

TIMEOUT_MS = 60_000
BY_SERVICE = "{} | rate() by (resource.service.name)"
# The first two are the usual measure. The others are of the kinds that Grafana's Traces Drilldown sends.
QUERIES = [
    BY_SERVICE,
    "{} | rate() by (name)",
    "{ nestedSetParent < 0 } | rate()",
    "{ nestedSetParent < 0 && status = error } | rate() by (resource.service.name)",
    "{ nestedSetParent < 0 } | histogram_over_time(duration)",
    "{ kind = server } | quantile_over_time(duration, 0.9) by (span.http.route)",
    "{ nestedSetParent < 0 } | compare({ status = error })",
    "{ kind = server } >> { status = error } | rate()",
]


@dataclass(frozen=True)
class Run:
    """One query: its duration, the processor time of the node, and the spans that it inspected."""

    seconds: float
    processor_seconds: float
    spans: int


class Node:
    """A connection to a node."""

    def __init__(self, host: str) -> None:
        self.client = Client(host, keep_alive=True)

    def ask(self, path: str, parameters: dict[str, str]) -> dict[str, Any]:
        """The answer to a query, which must be complete."""
        answer = self.client.json(path, **parameters, timeoutMs=TIMEOUT_MS)
        if not answer["receipt"]["complete"]:
            raise SystemExit(f"{parameters} is incomplete: {answer['receipt']['missing']}")
        return answer

    def processor_seconds(self) -> float:
        return self.client.metric("spandrel_stage_cpu_nanoseconds_total", stage="query") / 1e9

    def run(self, path: str, parameters: dict[str, str]) -> Run:
        used, start = self.processor_seconds(), time.perf_counter()
        answer = self.ask(path, parameters)
        seconds = time.perf_counter() - start
        return Run(seconds, self.processor_seconds() - used, int(answer["receipt"]["inspectedSpans"]))


def held_range(node: Node) -> dict[str, str]:
    """The whole minutes of the last day in which spans start."""
    answer = node.ask("/v1/query/series", {"q": "{} | count_over_time()", "last": "1d", "step": "1m"})
    ends = [sample["time"] for series in answer["series"] for sample in series["samples"] if sample["value"]]
    if not ends:
        raise SystemExit("the node holds no spans of the last day")
    first = datetime.strptime(ends[0][:19], "%Y-%m-%dT%H:%M:%S").replace(tzinfo=timezone.utc)
    start = datetime.fromtimestamp(first.timestamp() - 60, timezone.utc)
    return {"from": start.strftime("%Y-%m-%dT%H:%M:%SZ"), "to": ends[-1]}


def show(name: str, runs: list[Run]) -> None:
    """Prints a row with the medians."""
    spans = runs[0].spans
    seconds = statistics.median(run.seconds for run in runs)
    processor = statistics.median(run.processor_seconds for run in runs)
    rate = f"{spans / processor / 1e6:.1f}" if processor else ""
    print(f"| {name} | {spans:,} | {seconds * 1e3:.0f} | {processor * 1e3:.0f} | {rate} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("host", nargs="?", default="127.0.0.1:3200")
    parser.add_argument("--runs", type=int, default=5, help="how often each query is sent")
    arguments = parser.parse_args()
    node = Node(arguments.host)
    held = held_range(node)

    def measure(name: str, path: str, parameters: dict[str, str]) -> None:
        show(name, [node.run(path, {**held, **parameters}) for _ in range(arguments.runs)])

    print("| query | spans | ms | processor ms | million spans a second and core |")
    print("|---|---|---|---|---|")
    for query in QUERIES:
        measure("`" + query.replace("|", "\\|") + "`", "/v1/query/series", {"q": query})
    measure("the first, in steps of a minute", "/v1/query/series", {"q": BY_SERVICE, "step": "1m"})


if __name__ == "__main__":
    main()
