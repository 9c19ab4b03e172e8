"""Starts programs, receives their spans, and stores these with the notes of a driver."""

import base64
import contextlib
import http.client
import http.server
import json
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import defaultdict
from typing import Any

from google.protobuf.json_format import MessageToJson
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

HOST = "127.0.0.1"
DEADLINE_SECONDS = 120
Json = dict[str, Any]


def free_port() -> int:
    with socket.create_server((HOST, 0)) as listener:
        return int(listener.getsockname()[1])


def as_json(export: bytes) -> object:
    """OTLP's JSON differs from that of protobuf by its hexadecimal ids."""

    def with_hex_ids(fields: Json) -> Json:
        return fields | {key: base64.b64decode(fields[key]).hex() for key in fields if key.endswith("Id")}

    text = MessageToJson(ExportTraceServiceRequest.FromString(export), use_integers_for_enums=True)
    return json.loads(text, object_hook=with_hex_ids)


def as_lines(exports: list[Any]) -> str:
    text = "".join(json.dumps(export, separators=(",", ":")) + "\n" for export in exports)
    # Zipkin's library names the address of this machine, and stack traces name its folders.
    text = re.sub(r'(?<="ipv4":")[^"]+', HOST, text)
    for folder, neutral in ((sys.prefix, "/venv"), (os.getcwd(), "/app"), (sys.base_prefix, "/usr")):
        text = text.replace(folder, neutral)
    return text


class Handler(http.server.BaseHTTPRequestHandler):
    server: "Recorder"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        while self.headers["transfer-encoding"] and (chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]):
            body += chunk
        self.server.exports.append(as_json(body) if self.path == "/v1/traces" else json.loads(body))
        self.answer(200)

    def do_GET(self) -> None:
        self.answer(self.server.outside_statuses.pop(0))

    def answer(self, status: int) -> None:
        self.send_response_only(status)
        self.send_header("content-length", "0")
        self.end_headers()


class Recorder(http.server.ThreadingHTTPServer):
    """It also plays an outside host, which answers each GET with the next of `outside_statuses`."""

    def __init__(self) -> None:
        super().__init__((HOST, 0), Handler)
        self.exports: list[Any] = []
        self.outside_statuses: list[int] = []
        self.notes: dict[str, Json] = defaultdict(dict)
        self.running = contextlib.ExitStack()
        self.processes: dict[int, subprocess.Popen[str]] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def run(self, command: list[str], port: int, ending: signal.Signals, **variables: str) -> None:
        """Starts a server, and waits for its port. It inherits no settings, so no detector of resources is turned on."""
        process = subprocess.Popen(command, env={"PATH": os.environ["PATH"], **variables}, stdout=subprocess.PIPE, text=True)
        self.processes[port] = process
        self.running.callback(process.wait, DEADLINE_SECONDS)
        self.running.callback(process.send_signal, ending)
        deadline = time.monotonic() + DEADLINE_SECONDS
        while process.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(ConnectionError), socket.create_connection((HOST, port)):
                return
            time.sleep(0.05)
        sys.exit(f"{command} did not open its port")

    def start(self, service: str, program: str, peer: int = 0, port: int = 0, /, **variables: str) -> int:
        """Starts a traced program that calls the port `peer`, and returns its own port."""
        if program.endswith(".py"):
            command = [f"{sys.prefix}/bin/opentelemetry-instrument", sys.executable]
        else:
            command = ["node"] if program.startswith("zipkin") else ["node", "--require", "./tracing.js"]
        port, sink = port or free_port(), f"http://{HOST}:{self.server_port}"
        defaults = {
            "OTEL_SERVICE_NAME": service,
            "OTEL_RESOURCE_ATTRIBUTES": "service.version=1.0",
            "OTEL_EXPORTER_OTLP_ENDPOINT": sink,
            "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
            "OTEL_EXPORTER_ZIPKIN_ENDPOINT": f"{sink}/api/v2/spans",
            "OTEL_METRICS_EXPORTER": "none",
            "OTEL_LOGS_EXPORTER": "none",
        }
        self.run([*command, program], port, signal.SIGINT, PORT=str(port), PEER=f"{HOST}:{peer}", **(defaults | variables))
        return port

    def note(self, topic: str, name: str, **counts: int) -> None:
        before = self.notes[topic].get(name, {})
        self.notes[topic][name] = {key: before.get(key, 0) + count for key, count in counts.items()}

    def note_call(self, caller: str, service: str, failed: bool = False) -> None:
        self.note("requests", service, calls=1, errors=failed)
        self.note("edges", f"{caller} -> service:{service}", calls=1, errors=failed)

    def request(self, service: str, port: int, path: str, status: int, cause: str = "") -> None:
        """Makes and notes a user's request, which must get this status. `cause` is the planted fault that ends it."""
        with contextlib.closing(http.client.HTTPConnection(HOST, port, DEADLINE_SECONDS)) as connection:
            connection.request("GET", path)
            answer = connection.getresponse()
            body = answer.read()
        assert answer.status == status, (service, path, answer.status, body)
        self.note_call("user", service, status >= 500)
        if cause:
            self.note("failures", cause, traces=1)

    def save(self, stem: pathlib.Path) -> None:
        stem.with_suffix(".jsonl").write_text(as_lines(self.exports))
        stem.with_suffix(".notes.json").write_text(json.dumps(self.notes, indent=2, sort_keys=True) + "\n")
