"""The part that tries a node's routes against their description."""

import json
import pathlib
import sys
import tempfile
import time

from nodes import Node

from .parts import TARGET, build_programs
from .turn import Failed, Turn

SCHEMATHESIS = "schemathesis==4.32.5"
CHECKS = "not_a_server_error,content_type_conformance,response_schema_conformance"
DEMO_SECONDS = 180
# A request that allows a millisecond may be refused as busy, or run out of time.
SETTINGS = '[checks]\nnot_a_server_error.expected-statuses = ["2xx", "4xx", "503", "504"]\n'


def real_values(node: Node) -> str:
    """Settings with which the routes find something, so that their answers have all parts."""
    deadline = time.monotonic() + DEMO_SECONDS
    while not (causes := node.json("/v1/explain", last="6m", timeoutMs=60_000)["causes"]):
        if time.monotonic() > deadline:
            raise Failed("the demo has no incident")
        time.sleep(2)
    example, usual = causes[0]["example"], causes[0]["baselineExample"]
    values = {
        "path.traceId": example["traceId"], "path.service": causes[0]["service"], "path.key": "http.route",
        "query.a": usual["traceId"], "query.b": example["traceId"], "query.span": example["spanId"],
    }
    lines = ["[parameters]", *(f"{json.dumps(name)} = {json.dumps(value)}" for name, value in values.items())]
    for name, query in (("series", "{ status = error } | rate() by (name)"), ("search", "{ status = error } | by(name)")):
        lines += ["[[operations]]", f'include-operation-id = "{name}"', f"parameters = {{ q = {json.dumps(query)} }}"]
    return "\n".join(lines)


def openapi(turn: Turn) -> None:
    """lets Schemathesis ask a node on loopback: no answer may be a 500, and each must fit /openapi.json"""
    build_programs(turn)
    with tempfile.TemporaryDirectory(prefix="spandrel-openapi-") as name:
        place = pathlib.Path(name)
        turn.run(sys.executable, "-m", "venv", place / "venv")
        turn.run(place / "venv/bin/pip", "install", "--no-compile", "--only-binary", ":all:", SCHEMATHESIS)
        with Node(str(TARGET / "debug/spandrel"), "--demo") as node:
            settings = {"real values": real_values(node), "any values": ""}

            def ask(values: str) -> None:
                (place / "schemathesis.toml").write_text(SETTINGS + settings[values])
                words = ("run", f"http://{node.http}/openapi.json", f"--url=http://{node.http}", f"--checks={CHECKS}")
                bounds = ("--phases=coverage,fuzzing", "--request-timeout=70", "--header=X-Scope-OrgID: default")
                # It leaves its files in the working directory.
                turn.run("env", "--chdir", place, "venv/bin/schemathesis", *words, *bounds)

            turn.check_each(list(settings), ask)
