"""Records the incidents of a help desk into the folder that the argument names.

All come from one run, so that they share their ports and processes with the baseline. The notes never come from a span.
"""

import contextlib
import http.client
import json
import os
import pathlib
import random
import signal
import sqlite3
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from recorder import DEADLINE_SECONDS, HOST, Json, Recorder, as_lines, free_port

SECONDS, REQUESTS_PER_SECOND = 23, 10
CUSTOMERS = [f"customer-{number}" for number in range(101, 107)]
TOPICS = ["invoice", "login", "export", "calendar"]
QUERIES = (
    3 * ["query Inbox { inbox }"]
    + 3 * ["query SearchTickets($text: String) { search(text: $text) }"]
    + 2 * ["query OpenTicket($id: Int) { ticket(id: $id) }"]
    + 1 * ["query SuggestReply($id: Int) { reply(id: $id) }"]
)
# The deploy comes last, because it replaces the pods.
PLANTED: dict[str, Json] = {
    "baseline": {},
    "slow_pod": {"service": "tickets", "pod": "tickets-6d5f8-1"},
    "retries": {"service": "tickets", "status": 503, "caller": "gateway"},
    "customer": {"service": "tickets", "customer": "customer-104", "exception": "LookupError"},
    "stopped": {"service": "mailer"},
    "statement": {"service": "tickets", "statement": "SELECT body FROM comments WHERE ticket = ?"},
    "quiet": {},
    "deploy": {"service": "tickets", "version": "1.5.0", "operation": "GET /search"},
}
BROTLI = "process.stdout.write(zlib.brotliCompressSync(fs.readFileSync(0)))"


def fill_database() -> None:
    pathlib.Path("desk.db").unlink(missing_ok=True)
    with sqlite3.connect("desk.db") as database:
        database.executescript("CREATE TABLE tickets (id, subject, state); CREATE TABLE comments (ticket, body)")
        for number, topic in enumerate(25 * TOPICS):
            database.execute("INSERT INTO tickets VALUES (?, ?, 'open')", (number, f"The {topic} page does not load"))
            database.execute("INSERT INTO comments VALUES (?, 'It only shows <b>Please wait</b>.')", (number,))


def resource(version: str, *more: str) -> dict[str, str]:
    shared = ("deployment.environment.name=production", "service.namespace=helpdesk")
    return {"OTEL_RESOURCE_ATTRIBUTES": ",".join((*shared, f"service.version={version}", *more))}


def start_outside(recorder: Recorder) -> int:
    port = free_port()
    recorder.run([sys.executable, "desk_outside.py"], port, signal.SIGINT, PORT=str(port))
    return port


def deploy(recorder: Recorder, ports: list[int], version: str, replica_set: str) -> None:
    for number, port in enumerate(ports):
        if old := recorder.processes.get(port):
            old.send_signal(signal.SIGINT)
            old.wait(DEADLINE_SECONDS)
        pod = f"tickets-{replica_set}-{number}"
        variables = resource(version, f"k8s.pod.name={pod}")
        recorder.start("tickets", "desk_tickets.py", 0, port, POD=pod, VERSION=version, **variables)


def ask(gateway: int, customer: str, body: Json) -> int:
    with contextlib.closing(http.client.HTTPConnection(HOST, gateway, DEADLINE_SECONDS)) as connection:
        connection.request("POST", "/graphql", json.dumps(body), {"content-type": "application/json", "customer": customer})
        answer = connection.getresponse()
        answer.read()
        return answer.status


def drive(gateway: int, seconds: int) -> Json:
    """Users ask at a steady rate, however slow the answers are."""
    answers = []
    with ThreadPoolExecutor(32) as users:
        for _ in range(seconds * REQUESTS_PER_SECOND):
            body = {"query": random.choice(QUERIES), "variables": {"id": random.randrange(100), "text": random.choice(TOPICS)}}
            answers.append(users.submit(ask, gateway, random.choice(CUSTOMERS), body))
            time.sleep(1 / REQUESTS_PER_SECOND)
    return {"requests": len(answers), "failed": sum(answer.result() != 200 for answer in answers)}


def record(recorder: Recorder) -> dict[str, range]:
    """Returns the nanoseconds of each recording."""
    pods = [free_port() for _ in range(3)]
    deploy(recorder, pods, "1.4.2", "6d5f8")
    messages = {"OTEL_INSTRUMENTATION_GENAI_CAPTURE_MESSAGE_CONTENT": "SPAN_ONLY"}
    assistant = recorder.start("assistant", "desk_assistant.py", start_outside(recorder), **messages, **resource("0.9.0"))
    addresses = ",".join(f"{HOST}:{port}" for port in pods)
    gateway = recorder.start("gateway", "desk_gateway.js", assistant, PODS=addresses, **resource("3.2.0"))
    mailer = recorder.processes[recorder.start("mailer", "desk_mailer.js", start_outside(recorder), **resource("2.0.1"))]
    recorder.running.callback(mailer.send_signal, signal.SIGCONT)
    periods = {}
    for name, planted in PLANTED.items():
        pathlib.Path("fault.json").write_text(json.dumps(planted))
        mailer.send_signal(signal.SIGSTOP if name == "stopped" else signal.SIGCONT)
        if name == "deploy":
            deploy(recorder, pods, planted["version"], "7c9b4")
        # This warm-up is left out.
        drive(gateway, 8 if name in ("baseline", "deploy") else 1)
        began = time.time_ns()
        recorder.notes[name] = {"planted": planted, **drive(gateway, SECONDS)}
        periods[name] = range(began, time.time_ns())
        assert bool(recorder.notes[name]["failed"]) == (name in ("retries", "customer")), recorder.notes
        assert all(process.poll() is None for process in recorder.processes.values()), "a program has crashed"
        # The mailer's last trace of this period must end before the next fault.
        time.sleep(0.5)
    return periods


def by_trace(exports: list[Json]) -> list[tuple[int, Json]]:
    """Returns the start and one export for each trace, in order."""
    parts, starts = defaultdict(list), {}
    for group in (group for export in exports for group in export["resourceSpans"]):
        for scope in group["scopeSpans"]:
            traces = defaultdict(list)
            for span in scope["spans"]:
                traces[span["traceId"]].append(span)
                if "parentSpanId" not in span:
                    starts[span["traceId"]] = int(span["startTimeUnixNano"])
            for trace, spans in traces.items():
                parts[trace].append(group | {"scopeSpans": [scope | {"spans": spans}]})
    return sorted(((start, {"resourceSpans": parts[trace]}) for trace, start in starts.items()), key=lambda pair: pair[0])


def main() -> None:
    folder = pathlib.Path(sys.argv[1]).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    os.chdir(pathlib.Path(__file__).parent)
    random.seed(0)
    fill_database()
    with Recorder() as recorder:
        with recorder.running:
            periods = record(recorder)
        recorder.shutdown()
    traces = by_trace(recorder.exports)
    for name, period in periods.items():
        text = as_lines([export for start, export in traces if start in period])
        (folder / f"{name}.jsonl.br").write_bytes(subprocess.check_output(["node", "-e", BROTLI], input=text.encode()))
    (folder / "notes.json").write_text(json.dumps(recorder.notes, indent=2) + "\n")


main()
