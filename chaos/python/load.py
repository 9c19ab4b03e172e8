"""Drives one node of its own hard, and says what that took: for the tables of docs/internals/benchmarks.md.

usage: load.py rate|half|kill|open|try [--binary PATH] [--seconds N] [--spans-per-second N] [--spans N] [--lives N]
               [--against PATH] [--rounds N] [--demo='FLAGS'] [--rules FILE] [--port N] [--beside DIRECTORY] [NODE FLAGS...]
       rate   closed loop at full rate: spans a second, processor time and bytes a span, memory
       half   open loop at a given rate: latencies of export requests
       kill   closed loop, kill -9 at the end, start again: seconds until the node is ready
       open   open loop, so many spans at a given rate, a policy that decides none in time: open traces in 1 GiB
       try    closed loop, then a dry run of the policy in force: processor time a span of both

`rate --against PATH` runs another program and `--binary` in turn, `--rounds` times each, and prints the medians of their
processor time and bytes a span. `half --against PATH` does so for the latency of exports, while a client asks for a
quantile without pause. The sender is always `--binary`, and `--demo='--batch 64'` gives it further flags.
`rate --rules FILE` applies attribute rules first. With `--beside DIRECTORY`, `rate` and `kill` begin with a copy of that data.

Flags that are not its own go to the node (`--keep-all`). Needs Python 3 alone, on Linux; the data lies in a temporary
directory. The node listens on free ports, or on `--port` and the next three ports.

With `--keep-all` a span costs more in a run of minutes than in a short one: pages and index share the processors with
the load generator, and the disk writes what a short run leaves to the end.

For a profile, run `perf record --call-graph dwarf -p PID` meanwhile.
"""

import argparse
import contextlib
import json
import os
import pathlib
import shlex
import shutil
import statistics
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from nodes import Node, disk_bytes

MEMORY_POLL_SECONDS = 0.2
GAUGES_SECONDS = 3
# The mix of traces follows from it: about 12 spans a trace.
DEMO_SEED = 2
BUSY_QUERY = "{ kind = server } | quantile_over_time(duration, 0.9) by (span.http.route)"
# Nothing is decided for ten minutes, unless memory is short.
OPEN_POLICY = """decision: { idle: 600s, max_age: 700s }
policies:
  - name: nothing
    type: string_attribute
    key: no.such.key
    values: [none]
"""


def finish(node: Node) -> None:
    """Waits until all traces are decided, and the kept ones are in blocks and indexed."""
    while node.json("/v1/status")["openTraces"] > 0:
        time.sleep(1)
    node.flush()


class Memory(threading.Thread):
    """Polls a node's anonymous memory, and keeps the maximum."""

    def __init__(self, node: Node) -> None:
        super().__init__(daemon=True)
        self.node, self.most, self.done = node, 0, threading.Event()

    def run(self) -> None:
        while not self.done.wait(MEMORY_POLL_SECONDS):
            self.most = max(self.most, self.node.anonymous_bytes())


class Cost(NamedTuple):
    """The result of a run at full rate."""

    report: dict[str, Any]
    # Processor time a span, in all and by stage.
    micros: dict[str, float]
    # Bytes a span, in all and by folder.
    disk: dict[str, float]
    memory_bytes: int


def demo_command(arguments: argparse.Namespace, node: Node, rate: int, *flags: str, seed: int = DEMO_SEED) -> list[str]:
    traffic = ["--rate", str(rate), "--grouping", "trace", "--seed", str(seed)]
    return [arguments.binary, "demo", "--endpoint", f"http://{node.grpc}", *traffic, *flags, *arguments.demo]


def demo(arguments: argparse.Namespace, node: Node, rate: int) -> dict[str, Any]:
    length = ("--spans", str(arguments.until)) if arguments.until else ("--duration", f"{arguments.seconds}s")
    command = demo_command(arguments, node, rate, *length, "--json")
    done = subprocess.run(command, capture_output=True, check=False, text=True)
    if done.returncode != 0:
        raise SystemExit(done.stderr)
    return dict(json.loads(done.stdout))


def fill(arguments: argparse.Namespace, directory: str) -> None:
    if arguments.beside:
        shutil.copytree(arguments.beside, directory, dirs_exist_ok=True)


def measure(arguments: argparse.Namespace, binary: str, parent: str, flags: list[str]) -> Cost:
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(dir=parent))
        fill(arguments, directory)
        before = {part: disk_bytes(pathlib.Path(directory, part)) for part in ("", "journal", "blocks", "index")}
        node = stack.enter_context(Node(binary, *flags, data=directory, port=arguments.port))
        if arguments.rules:
            subprocess.run(node.command("rules", "apply", arguments.rules), check=True)
        memory = Memory(node)
        memory.start()
        report = demo(arguments, node, 0)
        finish(node)
        memory.done.set()
        spans = report["acknowledgedSpans"]
        micros = {"in all": node.cpu_seconds() / spans * 1e6}
        for (stage,), nanos in sorted(node.series("spandrel_stage_cpu_nanoseconds_total", "stage").items()):
            micros[stage] = nanos / spans / 1e3
        disk = {part or "in all": (disk_bytes(pathlib.Path(directory, part)) - old) / spans for part, old in before.items()}
        written = pathlib.Path(f"/proc/{node.process.pid}/io").read_text().split("\nwrite_bytes: ")[1].split()[0]
        disk["written"] = int(written) / spans
        return Cost(report, micros, disk, memory.most)


def rate(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    cost = measure(arguments, arguments.binary, directory, flags)
    print(json.dumps(cost.report))
    print("cpu per span", *(f"  {stage} {micros:.2f} us" for stage, micros in cost.micros.items()), sep="\n")
    print("disk per sent span", *(f"  {part} {size:.1f} B" for part, size in cost.disk.items()), sep="\n")
    print(f"anonymous memory, most seen {cost.memory_bytes / 2**20:.0f} MiB")


def compare(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    programs: list[tuple[str, list[Cost]]] = [(arguments.against, []), (arguments.binary, [])]
    for number in range(arguments.rounds):
        # The order changes, so that a drift in the speed of the host favours neither.
        for binary, costs in programs[:: -1 if number % 2 else 1]:
            cost = measure(arguments, binary, directory, flags)
            costs.append(cost)
            spans = f"{cost.report['acknowledgedSpans']} spans, {cost.report['spansPerSecond']:.0f} a second"
            each = f"{cost.micros['in all']:.2f} us and {cost.disk['in all']:.0f} B each ({cost.disk['journal']:.0f} of journal)"
            print(f"{binary}: {spans}, {each}, {cost.disk['written']:.0f} B written, {cost.memory_bytes >> 20} MiB", flush=True)
    print(f"{'median us':<10}{'--against':>10}{'--binary':>10}{'ratio':>8}")
    for stage in dict.fromkeys(stage for _, costs in programs for cost in costs for stage in cost.micros):
        other, own = (statistics.median(cost.micros.get(stage, 0.0) for cost in costs) for _, costs in programs)
        ratio = f"{own / other:8.2f}" if round(other, 2) else ""
        print(f"{stage:<10}{other:10.2f}{own:10.2f}{ratio}")
    other, own = (statistics.median(cost.disk["blocks"] + cost.disk["index"] for cost in costs) for _, costs in programs)
    print(f"{'stored B':<10}{other:10.2f}{own:10.2f}{own / other:8.2f}")


def half(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    with Node(arguments.binary, *flags, data=directory, port=arguments.port) as node:
        print(json.dumps(demo(arguments, node, arguments.spans_per_second)))


def compare_latency(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    programs: list[tuple[str, list[float]]] = [(arguments.against, []), (arguments.binary, [])]
    for number in range(arguments.rounds):
        for binary, latencies in programs[:: -1 if number % 2 else 1]:
            data = tempfile.mkdtemp(dir=directory)
            with Node(binary, *flags, data=data, port=arguments.port) as node:
                with ThreadPoolExecutor() as pool:
                    report, answers = pool.submit(demo, arguments, node, arguments.spans_per_second), 0
                    while not report.done():
                        node.json("/v1/query/series", q=BUSY_QUERY, last="1h")
                        answers += 1
            latencies.append(report.result()["latencyMs"]["p99"])
            print(f"{binary}: p99 of {latencies[-1]:.1f} ms beside {answers} queries", flush=True)
    other, own = (statistics.median(latencies) for _, latencies in programs)
    print(f"median p99: --against {other:.1f} ms, --binary {own:.1f} ms, ratio {own / other:.2f}")


def kill(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    open_traces = 0
    fill(arguments, directory)
    for life in range(arguments.lives + 1):
        with Node(arguments.binary, *flags, data=directory, port=arguments.port) as node:
            ready = f"ready after {node.ready_seconds:.2f} s and {node.cpu_seconds():.2f} s of processor time"
            if life > 0:
                print(f"life {life}: {open_traces} open traces when killed, {ready}, load {os.getloadavg()[0]:.1f}", flush=True)
            if life == arguments.lives:
                return
            # The processes share a directory, and ids follow from the seed.
            command = demo_command(arguments, node, 0, "--duration", f"{arguments.seconds + 30}s", seed=DEMO_SEED + life + 1)
            load = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            time.sleep(arguments.seconds)
            open_traces = node.json("/v1/status")["openTraces"]
        load.kill()
        load.wait()


def hold_open(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    policy = pathlib.Path(directory, "policy.yaml")
    policy.write_text(OPEN_POLICY)
    flags = ["--memory", "1GiB", "--policy", str(policy), *flags]
    with Node(arguments.binary, *flags, data=os.path.join(directory, "data"), port=arguments.port) as node:
        memory = Memory(node)
        memory.start()
        command = demo_command(arguments, node, arguments.spans_per_second, "--spans", str(arguments.spans))
        subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
        time.sleep(GAUGES_SECONDS)
        memory.done.set()
        metric = node.metric
        print(f"open traces {metric('spandrel_open_traces'):.0f}, decided {metric('spandrel_traces_decided_total'):.0f}")
        print(f"credit used {metric('spandrel_credit_used_bytes') / metric('spandrel_credit_capacity_bytes'):.1%}")
        print(f"credit for an open trace {metric('spandrel_credit_entries_bytes') / metric('spandrel_open_traces'):.0f} bytes")
        print(f"anonymous memory, most seen {memory.most / 2**20:.0f} MiB")


def dry_run(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    with Node(arguments.binary, *flags, data=directory, port=arguments.port) as node:
        spans = demo(arguments, node, 0)["acknowledgedSpans"]
        finish(node)
        ingest = node.cpu_seconds()
        policy = node.json("/v1/admin/policy")["yaml"]
        answer = node.json("/v1/sampling/try", {"yaml": policy})
        replay = node.cpu_seconds() - ingest
    replayed = int(answer["receipt"]["inspectedSpans"])
    print(f"ingest {ingest / spans * 1e6:.2f} us a span, of {spans}")
    print(f"dry run {replay / replayed * 1e6:.2f} us a span, of {replayed}")
    print(f"kept of {answer['traces']} traces: {answer['current']['traces']}, and {answer['tried']['traces']} in the dry run")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["rate", "half", "kill", "open", "try"])
    parser.add_argument("--binary", default="target/release/spandrel")
    parser.add_argument("--seconds", type=int, default=120)
    parser.add_argument("--spans-per-second", type=int, default=95_000)
    parser.add_argument("--spans", type=int, default=12_450_000)
    parser.add_argument("--until", type=int, metavar="SPANS", help="send so many spans, however long that takes")
    parser.add_argument("--lives", type=int, default=3)
    parser.add_argument("--against")
    parser.add_argument("--rules")
    parser.add_argument("--beside")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--demo", type=shlex.split, default=[])
    parser.add_argument("--port", type=int)
    arguments, flags = parser.parse_known_args()
    if arguments.against and (arguments.what not in ("rate", "half") or arguments.rounds < 1):
        parser.error("--against needs `rate` or `half`, and at least one round")
    with tempfile.TemporaryDirectory(prefix="spandrel-load-", dir=".") as directory:
        modes = {"rate": rate, "half": half, "kill": kill, "open": hold_open, "try": dry_run}
        if arguments.against:
            modes = {"rate": compare, "half": compare_latency}
        modes[arguments.what](arguments, directory, flags)


if __name__ == "__main__":
    main()
