"""One real hour: 108 million spans go to one node as fast as it takes them, and all are kept. It is then killed and started
again, and asked the first page's questions. With a later clock it seals the hour, moves it to a directory, and is asked again.

usage: hour.py DIRECTORY [--binary PATH] [--spans N]

It fails if a span is lost, if the node takes more memory than it may, or if the last spans cost much more processor time
than early ones. Needs Python 3, Debian's package `faketime`, and 35 GB below the directory, which it empties again.
"""

from __future__ import annotations

import argparse
import json
import pathlib
import statistics
import tempfile
import threading
import time
from typing import NamedTuple

from nodes import FAKETIME, Json, Node, disk_bytes

MEMORY_MIB = 480
POLL_SECONDS = 0.2
SEAL_SECONDS = 1_800
STEP_SPANS = 1_000_000
# The first millions are cheap, because their pages are written later.
WARM_STEPS = 3
# The speed of a shared host varies from one million to the next, so the medians of several are compared.
COMPARED_STEPS = 5
MOST_GROWTH = 1.15
QUESTIONS = ("traces/search?limit=20", "traces/distribution?columns=60", "traces/differences?selected=failed")
EXACT_COUNT = "{} | count_over_time() with(sample=false)"


class Reading(NamedTuple):
    spans: float
    cpu_seconds: float
    written_bytes: int


class Watch(threading.Thread):
    """Keeps the most memory of a node, and a reading after each million spans."""

    def __init__(self, node: Node) -> None:
        super().__init__(daemon=True)
        self.node, self.most_bytes, self.is_sending = node, 0, True
        self.readings = [self.read()]

    def read(self) -> Reading:
        lines = pathlib.Path(f"/proc/{self.node.process.pid}/io").read_text().splitlines()
        written = next(int(line.split()[1]) for line in lines if line.startswith("write_bytes"))
        return Reading(self.node.metric("spandrel_spans_received_total"), self.node.cpu_seconds(), written)

    def run(self) -> None:
        read_at = 0.0
        while True:
            time.sleep(POLL_SECONDS)
            try:
                self.most_bytes = max(self.most_bytes, self.node.anonymous_bytes())
                if self.is_sending and time.monotonic() > read_at + 1:
                    read_at = time.monotonic()
                    self.note(self.read())
            except OSError:
                # The node restarts.
                continue

    def note(self, reading: Reading) -> None:
        if reading.spans >= len(self.readings) * STEP_SPANS:
            self.readings.append(reading)
            micros, written = self.costs()[-1]
            print(f"{reading.spans / 1e6:5.0f} million: {micros:5.1f} us and {written:4.0f} bytes written a span", flush=True)

    def costs(self) -> list[tuple[float, float]]:
        """Microseconds and bytes written for a span, in each million."""
        return [
            ((end.cpu_seconds - start.cpu_seconds) * 1e6 / spans, (end.written_bytes - start.written_bytes) / spans)
            for start, end in zip(self.readings, self.readings[1:], strict=False)
            if (spans := end.spans - start.spans)
        ]


def ask_first_page(node: Node, period: str) -> list[str]:
    """Prints what each answer took, and returns the faults."""
    faults = []
    for question in QUESTIONS:
        milliseconds, status, body = node.timed(f"/v1/{question}&{period}")
        is_complete = status == 200 and json.loads(body)["receipt"]["complete"]
        print(f"  {question}: {milliseconds:,.0f} ms", flush=True)
        if not is_complete:
            faults.append(f"the answer to {question} is incomplete: {body[-600:].decode(errors='replace')}")
    return faults


def count_spans(node: Node, first: int, last: int) -> int:
    answer: Json = node.json("/v1/query/series", q=EXACT_COUNT, timeoutMs=60_000, **{"from": first, "to": last})
    return round(sum(float(sample["value"]) for series in answer["series"] for sample in series["samples"]))


def seal(node: Node, blocks: int) -> float:
    """Restarts the node two hours later, and returns the processor seconds that it takes to seal so many blocks."""
    node.stop()
    node.env = {"LD_PRELOAD": FAKETIME, "FAKETIME": "+2h", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    node.start()
    # It seals one block at a time, and the metric rises at the end of each.
    sums, deadline = {0.0}, time.monotonic() + SEAL_SECONDS
    while len(sums) <= blocks:
        if time.monotonic() > deadline:
            raise SystemExit(f"the node has sealed {len(sums) - 1} of {blocks} blocks")
        time.sleep(POLL_SECONDS)
        sums.add(node.metric("spandrel_stage_cpu_nanoseconds_total", stage="seal"))
    return max(sums) / 1e9


def check(binary: str, root: pathlib.Path, spans: int) -> list[str]:
    """Returns the faults."""
    (root / "store").mkdir()
    with Node(binary, "--keep-all", "--memory", f"{MEMORY_MIB}MiB", data=root / "data") as node:
        first, watch = int(time.time()) - 3_600, Watch(node)
        watch.start()
        sent = json.loads(node.run("demo", "--rate", 0, "--grouping", "trace", "--seed", 2, "--spans", spans, "--json"))
        watch.is_sending = False
        time.sleep(2 * POLL_SECONDS)
        node.kill()
        node.start()
        acknowledged, last = sent["acknowledgedSpans"], int(time.time()) + 3_600
        print(f"{acknowledged:,} spans at {sent['spansPerSecond']:,.0f} a second")
        print(f"ready {node.ready_seconds:.1f} s after the kill")
        period = f"from={first}&to={last}"
        faults = ask_first_page(node, period)
        while node.json("/v1/status")["openTraces"] > 0:
            time.sleep(1)
        node.flush()
        stored = sum(disk_bytes(root / "data" / part) for part in ("blocks", "index", "values"))
        counts = {"in blocks": count_spans(node, first, last)}
        sealing = seal(node, len(list((root / "data/blocks").glob("*.block"))))
        print(f"sealed with {sealing * 1e6 / acknowledged:.2f} us a span", flush=True)
        began, before = time.monotonic(), node.cpu_seconds()
        node.run("cold", "on", f"file://{root}/store")
        node.run("cold", "move", "--now")
        micros = (node.cpu_seconds() - before) * 1e6 / acknowledged
        print(f"moved in {time.monotonic() - began:,.0f} s, with {micros:.1f} us a span")
        sizes = [size / acknowledged for size in (stored, disk_bytes(root / "store"), disk_bytes(root / "data/cold"))]
        print("bytes a span: {:.1f} in blocks and indexes, {:.1f} archived, {:.2f} in the catalogue".format(*sizes))
        counts["in archives"] = int(node.json("/v1/admin/cold")["spans"])
        faults += ask_first_page(node, period)
    faults += [f"{count:,} spans are {where}" for where, count in counts.items() if count != acknowledged]
    print(f"most memory: {watch.most_bytes >> 20} of {MEMORY_MIB} MiB")
    if watch.most_bytes > MEMORY_MIB << 20:
        faults.append("the node took too much memory")
    costs = watch.costs()[WARM_STEPS:]
    ends = (costs[:COMPARED_STEPS], costs[-COMPARED_STEPS:])
    early, late = ([statistics.median(one) for one in zip(*end, strict=True)] for end in ends)
    print(f"a span early and late: {early[0]:.1f} and {late[0]:.1f} us, {early[1]:.0f} and {late[1]:.0f} bytes written")
    if late[0] > MOST_GROWTH * early[0]:
        faults.append(f"the last spans cost {late[0] / early[0]:.2f} times as much as early ones")
    return faults


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory")
    parser.add_argument("--binary", default="target/release/spandrel")
    parser.add_argument("--spans", type=int, default=108_000_000)
    arguments = parser.parse_args()
    if arguments.spans <= (WARM_STEPS + 1) * STEP_SPANS:
        parser.error(f"--spans must be above {(WARM_STEPS + 1) * STEP_SPANS}")
    if not pathlib.Path(FAKETIME).exists():
        parser.error(f"{FAKETIME} is missing: install the package faketime")
    with tempfile.TemporaryDirectory(prefix="spandrel-hour-", dir=arguments.directory) as directory:
        faults = check(arguments.binary, pathlib.Path(directory).resolve(), arguments.spans)
    if faults:
        raise SystemExit("\n".join(faults))


main()
