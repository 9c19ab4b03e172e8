"""Fills a data directory with some spans in each of many hours, so that it has as many blocks: the node is started once
for each hour with an older clock (by the library of Debian's package `faketime`), gets spans, and writes them to blocks.

usage: fill_hours.py DIRECTORY [--binary PATH] [--hours N] [--spans N]

Then start the node on the directory with `--retention 30d`, and ask it by query_latency.py.
"""

import argparse

from nodes import FAKETIME, Node


def fill(arguments, hours_ago):
    past = dict(LD_PRELOAD=arguments.faketime, FAKETIME=f"-{hours_ago}h")
    with Node(arguments.binary, "--keep-all", "--retention", "30d", data=arguments.directory, env=past) as node:
        node.run("demo", "--rate", "0", "--spans", arguments.spans, "--grouping", "trace", env=past)
        node.flush()
        node.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory")
    parser.add_argument("--binary", default="target/release/spandrel")
    parser.add_argument("--faketime", default=FAKETIME, help="the library that Debian's package faketime installs")
    parser.add_argument("--hours", type=int, default=168)
    parser.add_argument("--spans", type=int, default=2_000)
    arguments = parser.parse_args()
    for hours_ago in range(arguments.hours, 0, -1):
        fill(arguments, hours_ago)


main()
