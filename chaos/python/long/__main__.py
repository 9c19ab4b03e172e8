"""Runs the checks that are too long for every change, and ends with one line for each part.

A part that runs out of time goes on where it stopped when you run it again.
The exit code is 1 if something failed, else 3 if a part had no time to check anything, else 0.
"""

import argparse
import pathlib
import signal
import sys

from .image import image
from .kubernetes import kubernetes
from .moves import moves
from .openapi import openapi
from .packages import packages
from .parts import bank, chaos, cold_seeds, fuzz, hour, old_seeds, seeds
from .recordings import recordings
from .sign_in import sign_in
from .stores import stores
from .turn import Turn

PARTS = {
    part.__name__.replace("_", "-"): part
    for part in (
        seeds, cold_seeds, old_seeds, bank, fuzz, openapi, chaos, moves, packages, image, kubernetes, stores, sign_in,
        recordings, hour,
    )
}
MOST_MINUTES = 7 * 24 * 60


def main() -> int:
    listed = "parts:\n" + "\n".join(f"  {name:<12}{part.__doc__}" for name, part in PARTS.items())
    parser = argparse.ArgumentParser(".ci/long", None, __doc__, listed, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help="the parts to run (default: all)")
    parser.add_argument("--minutes", type=float, default=30, help="the most time for each part, with its builds (default: 30)")
    parser.add_argument("--dir", default="target/long", help="where progress, logs and findings lie (default: target/long)")
    arguments = parser.parse_intermixed_args()
    if unknown := [name for name in arguments.parts if name not in PARTS]:
        parser.error(f"there is no part `{unknown[0]}`: choose from {', '.join(PARTS)}")
    if not 0 < arguments.minutes <= MOST_MINUTES:
        parser.error(f"--minutes must be above 0 and at most {MOST_MINUTES}")

    for ending in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    turns = []
    try:
        for name in arguments.parts or PARTS:
            turns.append(Turn(pathlib.Path(arguments.dir, name), arguments.minutes * 60))
            turns[-1].take(PARTS[name])
    except KeyboardInterrupt:
        return 130
    finally:
        print("", *(turn.summary() for turn in turns), sep="\n")
    if any(turn.failed for turn in turns):
        return 1
    return 0 if all(turn.passed for turn in turns) else 3


sys.exit(main())
