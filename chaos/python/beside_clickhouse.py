"""Asks a node and ClickHouse the same twelve questions about the same spans, in turns.

usage: beside_clickhouse.py DIRECTORY [--program target/release/spandrel] [--spans 3000000]    (needs `pip install chdb`)

The first run fills DIRECTORY with a node's data of the demo's traffic and with a table of its export. Later runs on the same
day use both again. ClickHouse runs in this process. Neither side may sample or use an earlier result, and where both count
spans, the counts must be equal. Prints medians in milliseconds, as a table of docs/internals/benchmarks.md.
"""

import argparse
import importlib
import json
import pathlib
import shutil
import statistics
import subprocess
import tempfile
import time
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass

from nodes import Json, Node

Sql = Callable[[str], str]
STATUS, USER, STATEMENT = "http.response.status_code", "enduser.id", "db.query.text"
STEP_SECONDS = 60
RANGE_SECONDS = 3 * 3_600
# The newest traces are decided by then.
SETTLING_SECONDS = 20
TEXT, FEW = "String CODEC(ZSTD(1))", "LowCardinality(String) CODEC(ZSTD(1))"
PAIRS = "Map(LowCardinality(String), String) CODEC(ZSTD(1))"
# The usual layout for OpenTelemetry: sorted by service, name and time, with attributes in maps under Bloom filters.
TABLE = f"""CREATE TABLE spans (at DateTime64(9) CODEC(Delta, ZSTD(1)), trace {TEXT}, id {TEXT}, parent {TEXT}, name {FEW},
    kind {FEW}, service {FEW}, status {FEW}, took UInt64 CODEC(ZSTD(1)), resource {PAIRS}, tags {PAIRS}, events {TEXT},
    INDEX a trace TYPE bloom_filter(0.001), INDEX b mapKeys(tags) TYPE bloom_filter(0.01),
    INDEX c mapValues(tags) TYPE bloom_filter(0.01), INDEX d took TYPE minmax)
    ENGINE MergeTree ORDER BY (service, name, toDateTime(at))"""
INSERT = """INSERT INTO spans SELECT start_time, trace_id, span_id, ifNull(parent_span_id, ''), name, kind, service_name,
    status_code, duration_ns, JSONExtract(ifNull(resource_attributes, ''), 'Map(String, String)'),
    JSONExtract(ifNull(attributes, ''), 'Map(String, String)'), events FROM file('{}/*/*/*.parquet')
    SETTINGS input_format_parquet_enable_json_parsing = 0"""


@dataclass(frozen=True)
class Question:
    name: str
    path: str
    sql: str
    # If both count spans: the factor that turns a sample into a count.
    factor: int | None = None


def fill(node: Node, directory: pathlib.Path, spans: int) -> None:
    """Sends the spans and exports them. That is fastest from archives, which a copy of the node writes."""
    node.run("demo", "--spans", spans, "--rate", 0, "--grouping", "trace", "--seed", 2)
    time.sleep(SETTLING_SECONDS)
    node.flush()
    node.stop()
    with tempfile.TemporaryDirectory(dir=directory) as scratch:
        store = pathlib.Path(scratch, "store")
        store.mkdir()
        with Node(node.program, data=shutil.copytree(directory / "node", f"{scratch}/node")) as copy:
            copy.run("cold", "on", store.as_uri())
            copy.run("cold", "move", "--now")
        subprocess.run([node.program, "export", "--store", store.as_uri(), "--out", directory / "export"], check=True)
    node.start()


def questions(sql: Sql) -> list[Question]:
    service = sql("SELECT service FROM spans WHERE parent = '' GROUP BY 1 ORDER BY count() DESC LIMIT 1")
    trace, user = sql(f"SELECT trace, tags['{USER}'] AS who FROM spans WHERE who != '' ORDER BY trace LIMIT 1").split("\t")
    end = int(sql("SELECT toUnixTimestamp(max(at)) + 1 FROM spans"))
    common = {"from": end - RANGE_SECONDS, "to": end, "timeoutMs": 60_000}

    def series(query: str, steps: str = f"step={STEP_SECONDS}s") -> str:
        return f"/v1/query/series?{steps}&" + urllib.parse.urlencode({"q": f"{query} with(sample=false)", **common})

    def search(name: str, condition: str, where: str) -> Question:
        path = "/v1/traces/search?hints=false&" + urllib.parse.urlencode({"q": f"{{ {condition} }}", **common})
        return Question(name, path, f"SELECT trace FROM spans WHERE {where} ORDER BY at DESC LIMIT 20")

    def by_minute(what: str, where: str = "1") -> str:
        return f"SELECT toStartOfMinute(at), {what} FROM spans WHERE {where} GROUP BY ALL"

    return [
        Question("A trace by its id", f"/v1/traces/{trace}", f"SELECT * FROM spans WHERE trace = '{trace}'"),
        search("Traces of one user", f'span.{USER} = "{user}"', f"tags['{USER}'] = '{user}'"),
        search("Newest with 404", f"span.{STATUS} = 404", f"tags['{STATUS}'] = '404'"),
        search("Text that no statement has", f'span.{STATEMENT} =~ ".*zebra.*"', f"tags['{STATEMENT}'] LIKE '%zebra%'"),
        Question("Rate by service", series("{} | rate() by (resource.service.name)"),
                 by_minute("service, count()"), STEP_SECONDS),
        Question("Errors by service", series("{ status = error } | rate() by (resource.service.name)"),
                 by_minute("service, count()", "status = 'error'"), STEP_SECONDS),
        Question("p99 of one service",
                 series(f'{{ resource.service.name = "{service}" }} | quantile_over_time(duration, .99) by (name)'),
                 by_minute("name, quantile(.99)(took)", f"service = '{service}'")),
        Question("Heat map of roots", series("{ nestedSetParent < 0 } | histogram_over_time(duration)"),
                 by_minute("floor(log2(took)), count()", "parent = ''"), 1),
        Question("p90 by route", series("{ kind = server } | quantile_over_time(duration, .9) by (span.http.route)"),
                 by_minute("tags['http.route'], quantile(.9)(took)", "kind = 'server'")),
        Question("Top ten users",
                 series(f"{{ span.{USER} != nil }} | count_over_time() by (span.{USER}) | topk(10)", "instant=true"),
                 f"SELECT tags['{USER}'] AS who, count() FROM spans WHERE who != '' GROUP BY 1 ORDER BY 2 DESC LIMIT 10", 1),
        Question("Failed children of servers", series("{ kind = server } > { status = error } | rate()"),
                 "SELECT toStartOfMinute(c.at), count() FROM spans p"
                 " JOIN (SELECT at, trace, parent FROM spans WHERE status = 'error') c"
                 " ON p.trace = c.trace AND p.id = c.parent WHERE p.kind = 'server' GROUP BY ALL", STEP_SECONDS),
        Question("Compare failed roots", series("{ nestedSetParent < 0 } | compare({ status = error })", "instant=true"),
                 "SELECT pair.1 AS key, pair.2, status = 'error' AS failed, count() AS n FROM spans"
                 " ARRAY JOIN mapConcat(tags, resource) AS pair WHERE parent = ''"
                 " GROUP BY ALL ORDER BY n DESC LIMIT 10 BY key, failed"),
    ]


def fault(question: Question, answer: Json, rows: str) -> str | None:
    """The reason why an answer of the node does not count."""
    if "error" in answer:
        return "refused"
    if answer.get("isEstimate") or not answer.get("receipt", {}).get("complete", True):
        return "not exact"
    if question.factor is None:
        return None
    ours = round(question.factor * sum(sample["value"] for one in answer["series"] for sample in one["samples"]))
    theirs = sum(int(row.rsplit("\t", 1)[1]) for row in rows.splitlines())
    return None if ours == theirs else f"{ours} spans instead of {theirs}"


def measure(node: Node, sql: Sql, question: Question, rounds: int) -> float | None:
    """Prints a row, and returns its ratio."""
    ours, theirs = [], []
    for _ in range(rounds):
        milliseconds, _, body = node.timed(question.path)
        began = time.perf_counter()
        rows = sql(question.sql)
        theirs.append((time.perf_counter() - began) * 1e3)
        ours.append(milliseconds)
    own, other, reason = statistics.median(ours), statistics.median(theirs), fault(question, json.loads(body), rows)
    print(f"| {question.name} | {own:,.0f} | {other:,.0f} | {reason or f'{own / other:.2f}'} |", flush=True)
    return None if reason else own / other


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", type=pathlib.Path)
    parser.add_argument("--program", default="target/release/spandrel")
    parser.add_argument("--spans", type=int, default=3_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    directory = arguments.directory.resolve()
    directory.mkdir(exist_ok=True)
    session = importlib.import_module("chdb.session").Session(str(directory / "clickhouse"))

    def sql(text: str) -> str:
        return str(session.query(text, "TSV").bytes().decode().strip())

    for statement in ("CREATE DATABASE IF NOT EXISTS traces", "USE traces", "SET use_query_condition_cache = 0"):
        sql(statement)
    with Node(arguments.program, "--keep-all", data=directory / "node") as node:
        if sql("EXISTS TABLE spans") == "0":
            if not (directory / "export").exists():
                fill(node, directory, arguments.spans)
            for statement in (TABLE, INSERT.format(directory / "export"), "OPTIMIZE TABLE spans FINAL"):
                sql(statement)
        print(f"| | Spandrel | ClickHouse {sql('SELECT version()')} | ratio |\n|---|---|---|---|")
        ratios = [measure(node, sql, question, arguments.rounds) for question in questions(sql)]
        print(f"| Geometric mean | | | {statistics.geometric_mean(filter(None, ratios)):.2f} |")
        node.stop()
    if None in ratios:
        raise SystemExit("some answers do not count")


if __name__ == "__main__":
    main()
