#!/usr/bin/env python3
"""Lets programs under the stock instrumentation of Python and Node.js send planted credentials to a new node. Exits with 1
if an answer or a file of the node has a credential, or lacks the text around it. It needs `node`, `zstd` and packages:

    python3 -m venv /tmp/sdks/venv
    /tmp/sdks/venv/bin/pip install requests sqlalchemy opentelemetry-{distro,exporter-otlp,instrumentation-{requests,sqlite3}}
    npm --prefix /tmp/sdks install @opentelemetry/{sdk-node,instrumentation-{http,undici}}
    python3 chaos/python/sdk_credentials.py target/release/spandrel /tmp/sdks
"""

import argparse
import os
import pathlib
import re
import subprocess
import sys
import time

from nodes import DEADLINE_SECONDS, POLL_SECONDS, Node

# Each program calls a server of its own. The credentials begin with `hush`, and the texts that must stay with `stay`.
PYTHON = """
import http.server, sqlite3, subprocess, threading, requests, sqlalchemy
from opentelemetry import trace

server = http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler)
threading.Thread(target=server.serve_forever, daemon=True).start()
tracer = trace.get_tracer("billing")
try:
    with tracer.start_as_current_span("invoice", attributes={"db.password": "hush01Qz", "order.id": "stay01Qz"}):
        cursor = sqlite3.connect(":memory:").cursor()
        cursor.execute("CREATE TABLE users (name, password)")
        cursor.execute("INSERT INTO users (name, password) VALUES ('stay02Qz', 'hush02Qz'), ('bob', 'hush03Qz')")
        cursor.execute("SELECT 1 FROM users WHERE password = 'hush04Qz' AND name = 'stay03Qz'")
        query = "X-Amz-Security-Token=hush05Qz&X-Amz-Signature=hush06Qz&page=stay04Qz"
        requests.get(f"http://ann:hush07Qz@127.0.0.1:{server.server_port}/invoice.pdf?{query}").raise_for_status()
except requests.HTTPError:
    pass

# Exceptions quote what has failed.
database = sqlalchemy.create_engine("sqlite://").connect()
insert = sqlalchemy.text("INSERT INTO absent (name, password) VALUES (:name, :password)")
row, headers = {"name": "stay08Qz", "password": "hush17Qz"}, {"X-Api-Key": "hush18Qz\\n"}
command = ["false", "mysql", "-phush19Qz", "stay09Qz"]
for fail in [
    lambda: database.execute(insert, row),
    lambda: requests.get(f"http://127.0.0.1:{server.server_port}", headers=headers),
    lambda: subprocess.check_call(command),
]:
    try:
        with tracer.start_as_current_span("job"):
            fail()
    except Exception:
        pass
"""
JAVASCRIPT = """
const { NodeSDK } = require("@opentelemetry/sdk-node");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { UndiciInstrumentation } = require("@opentelemetry/instrumentation-undici");
const server = { requestHeaders: ["authorization", "cookie", "x-api-key", "x-order"], responseHeaders: ["set-cookie"] };
const http = new HttpInstrumentation({ headersToSpanAttributes: { server } });
const sdk = new NodeSDK({ instrumentations: [http, new UndiciInstrumentation()] });
sdk.start();
const web = require("http").createServer((_, response) => response.setHeader("set-cookie", "id=hush08Qz").end());
web.listen(0, "127.0.0.1", async () => {
  const headers = { authorization: "Bearer hush09Qz", cookie: "id=hush10Qz", "x-api-key": "hush11Qz", "x-order": "stay05Qz" };
  const url = `http://127.0.0.1:${web.address().port}/orders?access_token=hush12Qz&city=stay06Qz&api_key=hush13Qz`;
  await (await fetch(url, { headers })).text();
  web.close(() => sdk.shutdown());
});
"""
ARGUMENTS = ["--db-password=hush14Qz", "--token", "hush15Qz", "--db=postgres://shop:hush16Qz@stay07Qz/shop"]
PLANTED = re.compile(rb"(?:hush|stay)\d\dQz")
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"


def planted_in(data: bytes) -> set[bytes]:
    """The planted texts in some bytes, and in all that zstd has compressed in them."""
    found = set(PLANTED.findall(data))
    for frame in re.finditer(re.escape(ZSTD_MAGIC), data):
        found |= planted_in(subprocess.run(["zstd", "-dcq"], input=data[frame.start():], capture_output=True).stdout)
    return found


def send(node: Node, sdks: pathlib.Path) -> None:
    env = {
        **os.environ, "NODE_PATH": str(sdks / "node_modules"), "NO_PROXY": "127.0.0.1", "OTEL_METRICS_EXPORTER": "none",
        "OTEL_LOGS_EXPORTER": "none",
    }
    programs = [
        ("billing.py", PYTHON, [str(sdks / "venv/bin/opentelemetry-instrument"), str(sdks / "venv/bin/python")], node.grpc),
        ("web.js", JAVASCRIPT, ["node"], node.otlp_http),
    ]
    for name, source, command, address in programs:
        file = pathlib.Path(node.home, name)
        file.write_text(source)
        own = {"OTEL_SERVICE_NAME": file.stem, "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{address}"}
        subprocess.run([*command, str(file), *ARGUMENTS], env={**env, **own}, check=True, timeout=DEADLINE_SECONDS)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("sdks", type=pathlib.Path, help="the folder with `venv` and `node_modules`")
    parser.add_argument("--port", type=int, help="the first of the node's four ports")
    options = parser.parse_args()
    planted = planted_in(" ".join([PYTHON, JAVASCRIPT, *ARGUMENTS]).encode())
    useful = {text for text in planted if text.startswith(b"stay")}
    with Node(options.program, "--keep-all", port=options.port) as node:
        send(node, options.sdks.resolve())
        deadline = time.monotonic() + DEADLINE_SECONDS
        while node.metric("spandrel_spans_decided_total") < node.metric("spandrel_spans_received_total"):
            if time.monotonic() > deadline:
                raise SystemExit("the node does not decide the traces")
            time.sleep(POLL_SECONDS)
        node.flush()
        search = node.json("/v1/traces/search", limit=100)
        answers = [str(search).encode(), *(node.read(f"/v1/traces/{trace['traceId']}") for trace in search["traces"])]
        node.kill()
        files = [node.log, *(file for file in pathlib.Path(node.home, "data").rglob("*") if file.is_file())]
        places = {"answers": answers, "files": [file.read_bytes() for file in files]}
    is_right = True
    for place, contents in places.items():
        found = set().union(*map(planted_in, contents))
        leaked, lost = sorted(found - useful), sorted(useful - found)
        print(f"{place}: {len(leaked)} of {len(planted - useful)} credentials {leaked}; {len(lost)} other texts lost {lost}")
        is_right &= found == useful
    return 0 if is_right else 1


if __name__ == "__main__":
    sys.exit(main())
