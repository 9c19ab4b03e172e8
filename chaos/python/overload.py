"""Offers a cluster of its own more than it can take, and fails unless it copes (docs/internals/benchmarks.md).

usage: overload.py [--binary PATH] [--nodes N] [--queries N]

The traffic of `spandrel demo` comes from 8 connections and then from 192, each as fast as it is acknowledged. Needs Python 3
alone, on Linux, an optimised build and an otherwise idle machine.
"""

import argparse
import contextlib
import functools
import http.client
import json
import pathlib
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

from nodes import DEADLINE_SECONDS, Client, Node

MEMORY_BYTES = 480 << 20
LEAST_RATIO = 0.8
NORMAL_AFTER_SECONDS = 10
# The connections, the seconds until the rate is measured, and the seconds for which it is. Overload comes in waves of 30 s.
USUAL, OVERLOAD = (8, 2, 20), (192, 15, 60)
FAILED = "/v1/traces/search?status=error&limit=1000"
QUERIES = ("/v1/traces/search?limit=20", "/v1/traces/search?status=error&limit=20", "/v1/traces/search?order=slowest&limit=20")


@contextlib.contextmanager
def repeated(steps: list[Callable[[], None]], pause_seconds: float) -> Iterator[None]:
    """Repeats each step in a thread of its own during the block."""
    has_ended = threading.Event()

    def repeat(step: Callable[[], None]) -> None:
        while not has_ended.wait(pause_seconds):
            step()

    threads = [threading.Thread(target=repeat, args=(step,)) for step in steps]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        has_ended.set()
        for thread in threads:
            thread.join()


def take_load(nodes: list[Node], directory: str, load: tuple[int, int, int]) -> float:
    """Returns the spans that are accepted in a second. The senders record what was acknowledged in `directory`."""
    connections, settling_seconds, seconds = load
    with contextlib.ExitStack() as senders:
        for number, node in enumerate(nodes):
            share = len(range(number, connections, len(nodes)))
            history = f"--history={directory}/{connections}-{number}.jsonl"
            command = node.command("demo", "--rate=0", f"--connections={share}", history)
            sender = subprocess.Popen(command, stdout=subprocess.DEVNULL)
            senders.enter_context(sender)
            senders.callback(sender.kill)
        time.sleep(settling_seconds)
        before, began = accepted(nodes), time.monotonic()
        time.sleep(seconds)
        return (accepted(nodes) - before) / (time.monotonic() - began)


def accepted(nodes: list[Node]) -> float:
    return sum(node.metric("spandrel_tenant_spans_total", outcome="accepted") for node in nodes)


def acknowledged_failures(directory: str) -> set[str]:
    traces = set()
    for history in pathlib.Path(directory).glob("*.jsonl"):
        with history.open() as lines:
            # A sender may be killed within its last line.
            for line in filter(lambda line: line.endswith("\n"), lines):
                traces |= {part["traceId"] for part in json.loads(line)["traces"] if part["error"]}
    return traces


def kept_failures(node: Node) -> set[str]:
    traces, cursor = set(), ""
    while True:
        page = node.json(FAILED + cursor)
        traces |= {trace["traceId"] for trace in page["traces"] if trace["state"] == "kept"}
        if not page.get("nextCursor"):
            return traces
        cursor = f"&cursor={page['nextCursor']}"


def wait_for_replicas(nodes: list[Node]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while time.monotonic() < deadline:
        view = nodes[0].json("/v1/cluster")
        if not view["lacking"] and all(node["primaryShards"] and not node["fillingShards"] for node in view["nodes"]):
            return
        time.sleep(1)
    raise SystemExit("the shards have not got their replicas")


def is_normal(node: Node) -> bool:
    level = node.metric("spandrel_pressure_level")
    sent = json.loads(node.run("demo", "--rate=0", "--spans=2000", "--json"))
    return level == 0 and sent["refusedAttempts"] == 0 and node.json(QUERIES[1])["receipt"]["complete"]


def check(nodes: list[Node], directory: str, queries: int) -> None:
    memory: list[int] = []
    statuses: list[int] = []

    def query(number: int) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            statuses.append(Client(nodes[number % len(nodes)].http).ask(QUERIES[number % len(QUERIES)])[0])

    with repeated([lambda: memory.append(max(node.anonymous_bytes() for node in nodes))], 0.02):
        with repeated([functools.partial(query, number) for number in range(queries)], 0.1):
            usual = take_load(nodes, directory, USUAL)
            strained = take_load(nodes, directory, OVERLOAD)
            ended = time.monotonic()
        time.sleep(max(0, ended + NORMAL_AFTER_SECONDS - time.monotonic()))
        are_normal = all(is_normal(node) for node in nodes)
    failures = acknowledged_failures(directory)
    lost = failures - kept_failures(nodes[0])
    demands = {
        f"{strained:.0f} spans a second under overload, and {usual:.0f} before": strained >= LEAST_RATIO * usual > 0,
        f"at most {max(memory) >> 20} of {MEMORY_BYTES >> 20} MiB": max(memory) < MEMORY_BYTES,
        f"{len(lost)} of {len(failures)} acknowledged failed traces are not kept": bool(failures) and not lost,
        f"{statuses.count(200)} of {len(statuses)} queries are answered": (200 in statuses) == (queries > 0),
        f"normal again after {NORMAL_AFTER_SECONDS} s": are_normal,
    }
    for demand, is_met in demands.items():
        print("ok   " if is_met else "WRONG", demand)
    if not all(demands.values()):
        raise SystemExit("the cluster has not coped with the overload")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/spandrel")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--queries", type=int, default=0)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as running:
        nodes: list[Node] = []
        for _ in range(arguments.nodes):
            node = Node(arguments.binary, f"--memory={MEMORY_BYTES >> 20}MiB", join=nodes[0] if nodes else None)
            nodes.append(running.enter_context(node))
        if len(nodes) > 1:
            wait_for_replicas(nodes)
        check(nodes, running.enter_context(tempfile.TemporaryDirectory(prefix="spandrel-overload-")), arguments.queries)


if __name__ == "__main__":
    main()
