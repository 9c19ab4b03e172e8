"""Drives one node of its own hard, and says what that took: for the tables of docs/benchmarks.md.

usage: load.py rate|half|kill|open|try [--binary PATH] [--seconds N] [--spans-per-second N] [--spans N] [--lives N]
               [--against PATH] [--rounds N] [--demo='FLAGS'] [--rules FILE] [--port N] [NODE FLAGS...]
       rate   closed loop at full rate: spans a second, processor time and bytes a span, memory
       half   open loop at a given rate: latencies of export requests
       kill   closed loop, kill -9 at the end, start again: seconds until the node is ready
       open   open loop, so many spans at a given rate, a policy that decides none in time: open traces in 1 GiB
       try    closed loop, then a dry run of the policy in force: processor time a span of both

`rate --against PATH` runs another program and `--binary` in turn, `--rounds` times each, and prints the medians of their
processor time a span. The sender is always `--binary`, and `--demo='--batch 64'` gives it further flags.
`rate --rules FILE` applies attribute rules first.

Flags that are not its own go to the node (`--keep-all`). Needs Python 3 alone, on Linux; the data lies in a temporary
directory. The node listens on `--port` and the next three ports.

With `--keep-all` a span costs more in a run of minutes than in a short one: pages and index share the processors with
the load generator, and the disk writes what a short run leaves to the end.

For a profile, run `perf record --call-graph dwarf -p PID` meanwhile.
"""

import argparse
import http.client
import json
import os
import pathlib
import shlex
import statistics
import subprocess
import tempfile
import threading
import time
from typing import Any, NamedTuple

HOST = "127.0.0.1"
LISTENERS = ("http", "otlp-grpc", "otlp-http", "link")
READY_POLL_SECONDS = 0.02
MEMORY_POLL_SECONDS = 0.2
READY_DEADLINE_SECONDS = 120
GAUGES_SECONDS = 3
# The mix of traces follows from it: about 12 spans a trace.
DEMO_SEED = 2
# Nothing is decided for ten minutes, unless memory is short.
OPEN_POLICY = """decision: { idle: 600s, max_age: 700s }
policies:
  - name: nothing
    type: string_attribute
    key: no.such.key
    values: [none]
"""
TICKS = os.sysconf("SC_CLK_TCK")


class Node:
    """A node as a child process, which is killed at the end of a `with` block."""

    def __init__(self, binary: str, directory: str, port: int, flags: list[str]) -> None:
        self.started, self.port = time.monotonic(), port
        addresses = [f"--{name}-addr={HOST}:{port + number}" for number, name in enumerate(LISTENERS)]
        command = [binary, "node", "start", "--data-dir", directory, *addresses, *flags]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def __enter__(self) -> "Node":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def ask(self, path: str, body: str | None = None) -> tuple[int, bytes]:
        connection = http.client.HTTPConnection(HOST, self.port, timeout=60)
        headers = {"content-type": "application/json"} if body else {}
        connection.request("POST" if body else "GET", path, body, headers)
        answer = connection.getresponse()
        return answer.status, answer.read()

    def read(self, path: str, body: str | None = None) -> str:
        status, answer = self.ask(path, body)
        if status >= http.client.BAD_REQUEST:
            raise SystemExit(f"{path}: {answer.decode()}")
        return answer.decode()

    def series(self, name: str) -> dict[str, float]:
        """The values of a metric by their labels."""
        lines = (line for line in self.read("/metrics").splitlines() if line.startswith((name + " ", name + "{")))
        return {labels: float(value) for labels, value in (line.rsplit(" ", 1) for line in lines)}

    def metric(self, name: str) -> float:
        return sum(self.series(name).values())

    def open_traces(self) -> int:
        return int(json.loads(self.read("/v1/status"))["openTraces"])

    def finish(self) -> None:
        """Waits until all traces are decided, and the kept ones are in blocks and indexed."""
        while self.open_traces() > 0:
            time.sleep(1)
        self.read("/v1/admin/flush", "{}")

    def ready_after(self) -> float:
        """Seconds from the start of the process until it answers that it is ready."""
        while time.monotonic() < self.started + READY_DEADLINE_SECONDS:
            try:
                if self.ask("/ready")[0] == 200:
                    return time.monotonic() - self.started
            except OSError:
                pass
            if self.process.poll() is not None:
                raise SystemExit(f"the node ended with {self.process.returncode}")
            time.sleep(READY_POLL_SECONDS)
        raise SystemExit(f"not ready within {READY_DEADLINE_SECONDS} s")

    def cpu_seconds(self) -> float:
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / TICKS

    def anonymous_bytes(self) -> int:
        for line in pathlib.Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith("RssAnon"):
                return int(line.split()[1]) * 1024
        return 0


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


def demo_command(arguments: argparse.Namespace, rate: int, *flags: str, seed: int = DEMO_SEED) -> list[str]:
    endpoint = f"http://{HOST}:{arguments.port + LISTENERS.index('otlp-grpc')}"
    traffic = ["--rate", str(rate), "--grouping", "trace", "--seed", str(seed)]
    return [arguments.binary, "demo", "--endpoint", endpoint, *traffic, *flags, *arguments.demo]


def demo(arguments: argparse.Namespace, rate: int) -> dict[str, Any]:
    command = demo_command(arguments, rate, "--duration", f"{arguments.seconds}s", "--json")
    done = subprocess.run(command, capture_output=True, check=False, text=True)
    if done.returncode != 0:
        raise SystemExit(done.stderr)
    return dict(json.loads(done.stdout))


def disk_bytes(directory: pathlib.Path) -> int:
    return sum(file.stat().st_blocks * 512 for file in directory.rglob("*") if file.is_file())


def measure(arguments: argparse.Namespace, binary: str, parent: str, flags: list[str]) -> Cost:
    with tempfile.TemporaryDirectory(dir=parent) as directory, Node(binary, directory, arguments.port, flags) as node:
        node.ready_after()
        if arguments.rules:
            subprocess.run([binary, "rules", "apply", arguments.rules, "--addr", f"http://{HOST}:{node.port}"], check=True)
        memory = Memory(node)
        memory.start()
        report = demo(arguments, 0)
        node.finish()
        memory.done.set()
        spans = report["acknowledgedSpans"]
        micros = {"in all": node.cpu_seconds() / spans * 1e6}
        for labels, nanos in sorted(node.series("spandrel_stage_cpu_nanoseconds_total").items()):
            micros[labels.split('stage="')[1].split('"')[0]] = nanos / spans / 1e3
        parts = ("", "journal", "blocks", "index")
        disk = {part or "in all": disk_bytes(pathlib.Path(directory, part)) / spans for part in parts}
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
            print(f"{binary}: {spans}, {each}, {cost.memory_bytes / 2**20:.0f} MiB", flush=True)
    print(f"{'median us':<10}{'--against':>10}{'--binary':>10}{'ratio':>8}")
    for stage in dict.fromkeys(stage for _, costs in programs for cost in costs for stage in cost.micros):
        other, own = (statistics.median(cost.micros.get(stage, 0.0) for cost in costs) for _, costs in programs)
        ratio = f"{own / other:8.2f}" if round(other, 2) else ""
        print(f"{stage:<10}{other:10.2f}{own:10.2f}{ratio}")


def half(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    with Node(arguments.binary, directory, arguments.port, flags) as node:
        node.ready_after()
        print(json.dumps(demo(arguments, arguments.spans_per_second)))


def kill(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    open_traces = 0
    for life in range(arguments.lives + 1):
        with Node(arguments.binary, directory, arguments.port, flags) as node:
            ready = f"ready after {node.ready_after():.2f} s, load {os.getloadavg()[0]:.1f}"
            if life > 0:
                print(f"life {life}: {open_traces} open traces when killed, {ready}", flush=True)
            if life == arguments.lives:
                return
            # The processes share a directory, and ids follow from the seed.
            command = demo_command(arguments, 0, "--duration", f"{arguments.seconds + 30}s", seed=DEMO_SEED + life + 1)
            load = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            time.sleep(arguments.seconds)
            open_traces = node.open_traces()
        load.kill()
        load.wait()


def hold_open(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    policy = pathlib.Path(directory, "policy.yaml")
    policy.write_text(OPEN_POLICY)
    flags = ["--memory", "1GiB", "--policy", str(policy), *flags]
    with Node(arguments.binary, os.path.join(directory, "data"), arguments.port, flags) as node:
        node.ready_after()
        memory = Memory(node)
        memory.start()
        command = demo_command(arguments, arguments.spans_per_second, "--spans", str(arguments.spans))
        subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
        time.sleep(GAUGES_SECONDS)
        memory.done.set()
        metric = node.metric
        print(f"open traces {metric('spandrel_open_traces'):.0f}, decided {metric('spandrel_traces_decided_total'):.0f}")
        print(f"credit used {metric('spandrel_credit_used_bytes') / metric('spandrel_credit_capacity_bytes'):.1%}")
        print(f"anonymous memory, most seen {memory.most / 2**20:.0f} MiB")


def dry_run(arguments: argparse.Namespace, directory: str, flags: list[str]) -> None:
    with Node(arguments.binary, directory, arguments.port, flags) as node:
        node.ready_after()
        spans = demo(arguments, 0)["acknowledgedSpans"]
        node.finish()
        ingest = node.cpu_seconds()
        policy = json.loads(node.read("/v1/admin/policy"))["yaml"]
        answer = json.loads(node.read("/v1/sampling/try", json.dumps({"yaml": policy})))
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
    parser.add_argument("--lives", type=int, default=3)
    parser.add_argument("--against")
    parser.add_argument("--rules")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--demo", type=shlex.split, default=[])
    parser.add_argument("--port", type=int, default=3200)
    arguments, flags = parser.parse_known_args()
    if arguments.against and (arguments.what != "rate" or arguments.rounds < 1):
        parser.error("--against needs `rate`, and at least one round")
    with tempfile.TemporaryDirectory(prefix="spandrel-load-", dir=".") as directory:
        modes = {"rate": compare if arguments.against else rate, "half": half, "kill": kill, "open": hold_open, "try": dry_run}
        modes[arguments.what](arguments, directory, flags)


if __name__ == "__main__":
    main()
