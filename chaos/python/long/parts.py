"""The parts that look for faults. A part is a function of a `Turn`, and its docstring is its line in the help."""

import os
import pathlib
import re
import sys
import time

from .turn import Failed, OutOfTime, Turn

TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", "target"))
SIMULATION = TARGET / "debug/spandrel-simulation"
# With the whole workspace, dependencies have the features that they have for the tests, and are not built again.
BUILD = ("cargo", "build", "--locked", "--workspace")
# A soak of so many seeds also demands that every kind of fault has struck.
SOAK_SEEDS = 200
LEAST_FUZZ_SECONDS = 5
# Few enough at a time for each to strike within a minute.
NEMESES = ("kill,pause,partition", "slow,restart,rot", "join,leave", "upgrade", "disk-full,clock")
CHAOS_SECONDS = 90
OVERLOADS = {"overload": (), "overload-cluster": ("--nodes", 3), "overload-queries": ("--queries", 20)}
OVERLOAD_SECONDS = 180


def build_programs(turn: Turn) -> None:
    turn.run(*BUILD, "--bins", "--examples")


def soak(turn: Turn, *flags: str) -> None:
    build_programs(turn)
    # Beginning at the time gives each clone seeds of its own.
    turn.save(seed=turn.progress.get("seed", int(time.time())))
    ended: set[int] = set()

    def note(line: str) -> None:
        if found := re.match(r"seed (\d+)( --cold|): (ok|FAILED)", line):
            name = found[1] + found[2]
            turn.record(name, None if found[3] == "ok" else f"run `{SIMULATION} replay {name}`")
            ended.add(int(found[1]))
            # Seeds run side by side, so they end out of order.
            while turn.progress["seed"] in ended:
                turn.save(seed=turn.progress["seed"] + 1)

    while True:
        failed = len(turn.failed)
        chosen = ("--from", turn.progress["seed"], "--seeds", SOAK_SEEDS, "--jobs", len(os.sched_getaffinity(0)))
        try:
            turn.run(SIMULATION, "soak", *chosen, *flags, on_line=note)
        except Failed:
            # A failed seed is recorded already, and is no reason to stop.
            if len(turn.failed) == failed:
                raise


def seeds(turn: Turn) -> None:
    """simulates clusters with new seeds, three of four without the cold tier"""
    soak(turn)


def cold_seeds(turn: Turn) -> None:
    """simulates clusters with new seeds, all with the cold tier"""
    soak(turn, "--cold")


def old_seeds(turn: Turn) -> None:
    """replays the seeds that have once found a fault"""
    build_programs(turn)
    lines = pathlib.Path("simulation/old_seeds.txt").read_text().splitlines()
    runs = [run for line in lines if (run := line.partition("#")[0].strip())]
    turn.check_each(runs, lambda run: turn.run(SIMULATION, "replay", *run.split()))


def bank(turn: Turn) -> None:
    """plants each bug of simulation/bank, and demands that its checker catches it"""
    build_programs(turn)

    def plant(name: str) -> None:
        def note(line: str) -> None:
            if found := re.search(r": not caught up to seed (\d+)$", line):
                turn.save(tried={name: int(found[1])})
            elif line.startswith(f"{name}: "):
                turn.save(tried={})

        turn.run(SIMULATION, "bank", name, "--from", turn.progress.get("tried", {}).get(name, 0) + 1, on_line=note)

    turn.check_each(sorted(patch.stem for patch in pathlib.Path("simulation/bank").glob("*.patch")), plant)


def fuzz(turn: Turn) -> None:
    """divides its time among the targets of chaos/fuzz, and keeps their corpus; needs a C++ compiler"""
    wrapper = os.path.abspath("chaos/fuzz/rustc")
    turn.run(*BUILD, "--bin", "spandrel-fuzz", "--features", "spandrel-fuzz/libfuzzer", RUSTC_WORKSPACE_WRAPPER=wrapper)
    program = TARGET / "debug/spandrel-fuzz"
    listed: list[str] = []
    turn.run(program, on_line=listed.append)
    # libFuzzer warns first that no sanitizer is linked.
    targets = {name: rest for name, *rest in map(str.split, listed) if name != "WARNING:"}

    def feed(name: str) -> None:
        most_bytes, *examples = targets[name]
        corpus = turn.directory / "corpus" / name
        corpus.mkdir(parents=True, exist_ok=True)
        folders = (corpus, *pathlib.Path("chaos/fuzz/seeds").glob(name), *examples)
        # One share is spare, because a target runs a little longer than it is told to.
        shares = len(targets.keys() - turn.progress.get("done", [])) + 1
        seconds = max(LEAST_FUZZ_SECONDS, int(turn.seconds_left() / shares))
        bounds = (f"-max_len={most_bytes}", f"-max_total_time={seconds}", "-timeout=60")
        turn.run(program, *folders, *bounds, f"-artifact_prefix={turn.directory}/{name}-", FUZZ_TARGET=name)

    turn.check_each(list(targets), feed)


def chaos(turn: Turn) -> None:
    """strikes five real nodes under load with every kind of fault, and overloads a release build"""
    build_programs(turn)
    turn.run("cargo", "build", "--locked", "--release")

    def strike(nemeses: str) -> None:
        if turn.seconds_left() < CHAOS_SECONDS:
            raise OutOfTime
        # Small disks are mounted in a namespace of their own, which needs no root and leaves no mount behind.
        private = ("unshare", "--map-root-user", "--mount") if "disk-full" in nemeses else ()
        report = turn.directory / nemeses
        turn.run(*private, TARGET / "debug/spandrel-chaos", "run", "--nemesis", nemeses, "--minutes", 1, "--out", report)

    def overload(name: str) -> None:
        if turn.seconds_left() < OVERLOAD_SECONDS:
            raise OutOfTime
        script = ("-B", "chaos/python/overload.py", "--binary", TARGET / "release/spandrel")
        turn.run(sys.executable, *script, *OVERLOADS[name], on_line=print)

    turn.check_each([*OVERLOADS, *NEMESES], lambda name: overload(name) if name in OVERLOADS else strike(name))


def hour(turn: Turn) -> None:
    """sends 108 million spans to one node, kills it and moves them; needs faketime, 35 GB, and --minutes 120 on two cores"""
    turn.run("cargo", "build", "--locked", "--release")
    script = ("-B", "chaos/python/hour.py", turn.directory, "--binary", TARGET / "release/spandrel")
    turn.check_each(["one hour"], lambda _: turn.run(sys.executable, *script, on_line=print))
