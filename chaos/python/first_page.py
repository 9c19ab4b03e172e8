"""Latencies of the queries that can grow with the store, on one node or on several side by side.

usage: first_page.py HOST:PORT...    (needs Python 3 alone)

Each node must hold the demonstration traffic of the last day, and be idle. The nodes are asked in turns, so that a change
of the machine's speed affects all alike. Prints medians in milliseconds, as a table of docs/internals/benchmarks.md.
"""

from __future__ import annotations

import argparse
import json
import statistics
import time
import urllib.parse
from datetime import datetime
from typing import Any

from nodes import Client

ROUNDS = 15
# A row gets at least three rounds, and no further ones after so many seconds.
ROW_SECONDS = 3
SEARCH = "traces/search?limit=20"
# In each path, ROUND stands for a number from 1 to 7.
ROWS = [
    ("A service and a common value", f"{SEARCH}&service=inventory-service&tag=db.response.returned_rows%3D3"),
    ("The same for a service that lacks the value", f"{SEARCH}&service=catalog-service&tag=db.response.returned_rows%3D3"),
    ("A service and a less common value", f"{SEARCH}&service=order-service&tag=app.order.items%3DROUND"),
    ("A number that no span has", f"{SEARCH}&tag=http.response.body.size%3EROUND000000000"),
    ("A span duration that no span has", f"{SEARCH}&minSpanDurationMs=ROUND000000"),
    ("`order=slowest`", f"{SEARCH}&order=slowest"),
    ("`distribution`", "traces/distribution?columns=60"),
    ("`distribution` of a common value", "traces/distribution?tag=db.response.returned_rows%3DROUND"),
    ("`differences`", "traces/differences?selected=failed"),
    ("`sampling/outcomes`", "sampling/outcomes?timeoutMs=60000"),
    ("`/v1/tags`", "tags?limit=1000"),
]


class Node(Client):
    """A node, and the range of its traces."""

    def __init__(self, host: str) -> None:
        super().__init__(host)
        self.host = host
        self.range = "last=1d"
        end = self.newest_start() + 1
        # The range is narrowed to the traces, so that every column of a distribution has some.
        before, within = end - 86_400, end
        while within - before > 1:
            middle = (before + within) // 2
            self.range = f"from={end - 86_400}&to={middle}"
            before, within = (before, middle) if self.newest_start() else (middle, within)
        self.range = urllib.parse.urlencode({"from": before, "to": end})

    def newest_start(self) -> int:
        """The second in which the newest trace of the range starts; 0 if there is none."""
        traces = self.get("traces/search?limit=1")[1]["traces"]
        return int(datetime.fromisoformat(traces[0]["startTime"][:19] + "+00:00").timestamp()) if traces else 0

    def get(self, path: str) -> tuple[float, dict[str, Any]]:
        """Milliseconds and body of a response."""
        self.connection.connect()
        milliseconds, status, body = self.timed(f"/v1/{path}&{self.range}")
        if 400 <= status < 500:
            raise SystemExit(f"{path}: {body.decode()}")
        return milliseconds, json.loads(body)


def cell(responses: list[tuple[float, dict[str, Any]]]) -> str:
    is_complete = all(body.get("receipt", {}).get("complete") for _, body in responses)
    median = statistics.median(milliseconds for milliseconds, _ in responses)
    return f"{median:,.1f}" + ("" if is_complete else ", incomplete")


def show(name: str, cells: list[str]) -> None:
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("hosts", nargs="+")
    nodes = [Node(host) for host in parser.parse_args().hosts]
    show("", [node.host for node in nodes])
    for name, path in ROWS:
        rounds: list[list[tuple[float, dict[str, Any]]]] = []
        end = time.monotonic() + ROW_SECONDS
        while len(rounds) < 3 or (len(rounds) < ROUNDS and time.monotonic() < end):
            rounds.append([node.get(path.replace("ROUND", str(1 + len(rounds) % 7))) for node in nodes])
        show(name, [cell(list(responses)) for responses in zip(*rounds, strict=True)])
    counts = [node.get("traces/distribution?columns=60")[1] for node in nodes]
    show("Its count of traces", [f"{count['traces']:,}" + (", estimated" if count["isEstimate"] else "") for count in counts])


main()
