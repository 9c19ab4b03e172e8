"""Compares the series that a short timeout gives with the exact ones, over all spans that a node holds.

usage: sample_error.py [HOST:PORT] [--step 1h] [--timeout-ms N]    (default 127.0.0.1:3200; needs Python 3 alone)

The node must hold the demonstration traffic, as after `fill_hours.py DIRECTORY --hours 24 --spans 1000000`, and be idle.
Prints a table of docs/internals/benchmarks.md, and fails if an answer is incomplete.
"""

import argparse
import statistics

from nodes import Json
from series_rate import Node

SERIES = "/v1/query/series"
# Each names an attribute or a structure, so that the sums of pages cannot answer it.
QUERIES = [
    ("Rate of requests", "{ span.http.route != nil } | rate()"),
    ("Their median", "{ span.http.route != nil } | quantile_over_time(duration, 0.5)"),
    ("Rate of a regular expression", '{ span.db.query.text =~ "SELECT.*" } | rate()'),
    ("p90 of database calls", "{ span.db.system.name != nil } | quantile_over_time(duration, 0.9)"),
    ("Rate of failed requests", "{ span.http.route != nil && status = error } | rate()"),
]


def values(answer: Json) -> dict[str, float]:
    return {one["time"]: one["value"] for series in answer["series"] for one in series["samples"] if one["value"]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("host", nargs="?", default="127.0.0.1:3200")
    parser.add_argument("--step", default="1h")
    parser.add_argument("--timeout-ms", type=int, default=1_000)
    arguments = parser.parse_args()
    node, steps = Node(arguments.host), {"last": "30h", "step": arguments.step}
    print("| | steps | share read | median error | worst error |\n|---|---|---|---|---|")
    for name, query in QUERIES:
        exact = values(node.ask(SERIES, steps | {"q": f"{query} with(sample=false)"}))
        answer = node.client.json(SERIES, **steps, q=query, timeoutMs=arguments.timeout_ms)
        if not answer["receipt"]["complete"]:
            raise SystemExit(f"{query} is incomplete: {answer['receipt']['missing']}")
        sampled = values(answer)
        errors = [abs(sampled.get(time, 0) / value - 1) for time, value in exact.items()]
        share = answer.get("readShare", 1)
        print(f"| {name} | {len(errors)} | {share:.1%} | {statistics.median(errors):.1%} | {max(errors):.1%} |", flush=True)


if __name__ == "__main__":
    main()
