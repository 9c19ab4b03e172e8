"""The processor time and the memory of `explain`, with a tenth of the spans and with all.

usage: explain.py [--program target/release/spandrel] [--spans 6000000] [--keep all|default|errors]

Fills a node with the demo's traffic, and compares the second half of that time with the first. Prints medians of five
answers: the columns of docs/internals/benchmarks.md, and then the further MiB and the traces that were read.
"""

import argparse
import concurrent.futures
import datetime
import pathlib
import statistics
import time

from nodes import Node

ROUNDS = 5
POLICIES = {"all": "{name: all, type: always_sample}", "errors": "{name: errors, type: status_code, status_codes: [ERROR]}"}
# The newest traces are decided by then.
SETTLING_SECONDS = 20


def measure(node: Node, start: int, end: int) -> tuple[float, float, float, int]:
    """Processor seconds, seconds, further MiB, and traces that were read."""
    times = {"from": (start + end) // 2, "to": end, "baselineFrom": start}
    cpu, began, memory = node.cpu_seconds(), time.monotonic(), [node.anonymous_bytes()]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        asked = pool.submit(lambda: node.json("/v1/explain", None, timeoutMs=60_000, **times))
        while not concurrent.futures.wait([asked], 0.02).done:
            memory.append(node.anonymous_bytes())
    answer = asked.result()
    if answer["verdict"] == "too_few_traces" or not answer["receipt"]["complete"]:
        raise SystemExit(f"no verdict: {answer['hints']} {answer['receipt']}")
    read = answer["period"]["read"] + answer["baseline"]["read"]
    return node.cpu_seconds() - cpu, time.monotonic() - began, (max(memory) - memory[0]) / 2**20, read


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="target/release/spandrel")
    parser.add_argument("--spans", type=int, default=6_000_000)
    parser.add_argument("--keep", choices=[*POLICIES, "default"], default="all")
    arguments = parser.parse_args()
    for spans in (arguments.spans // 10, arguments.spans):
        with Node(arguments.program) as node:
            if arguments.keep in POLICIES:
                policy = pathlib.Path(node.home, "policy.yaml")
                policy.write_text(f"policies: [{POLICIES[arguments.keep]}]")
                node.run("policy", "apply", policy)
            start = time.time_ns()
            node.run("demo", "--spans", spans, "--rate", 0, "--seed", 1)
            time.sleep(SETTLING_SECONDS)
            # The demo ends only when all spans are acknowledged, which may be long after the last one was made.
            newest = node.json("/v1/traces/search", None, limit=1)["traces"][0]["startTime"]
            end = int(datetime.datetime.fromisoformat(newest).timestamp() * 1e9)
            node.flush()
            cpu, seconds, memory, read = zip(*(measure(node, start, end) for _ in range(ROUNDS)), strict=True)
            figures = f"{statistics.median(cpu):.2f} | {statistics.median(seconds):.2f} | {max(memory):.0f} | {min(read):,}"
            print(f"| {arguments.keep} | {spans:,} | {figures} |", flush=True)


if __name__ == "__main__":
    main()
