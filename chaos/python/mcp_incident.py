"""Finds the faulty release of the demo through the official MCP client, in one call, and confirms it with three more.

usage: mcp_incident.py [URL] [--handshake]    (default http://127.0.0.1:3200/api/mcp; needs `pip install 'mcp>=2.4'`)

Start `spandrel node start --demo` first, and wait until it has sent the traffic of the last ten minutes. The script is not
told the service or the version: it takes each step from the answer before, as an agent would. It exits with 1 if
the answers do not agree on one release.
"""

from __future__ import annotations

import argparse
import asyncio
import importlib
import json
from collections.abc import Awaitable, Callable
from typing import Any

MOST_CALLS = 4
MOST_BYTES = 20_000

Data = dict[str, Any]


class Tools:
    """Calls tools, and checks the number of calls and the size of each answer."""

    def __init__(self, call_tool: Callable[[str, Data], Awaitable[Any]]) -> None:
        self.call_tool = call_tool
        self.calls = 0

    async def call(self, name: str, arguments: Data) -> Data:
        self.calls += 1
        require(self.calls <= MOST_CALLS, f"more than {MOST_CALLS} calls are needed")
        result = await self.call_tool(name, arguments)
        text = result.content[0].text
        size = len(text.encode())
        print(f"{self.calls}. {name} {json.dumps(arguments)}: {size} bytes")
        require(not result.is_error, text)
        require(size <= MOST_BYTES, "the answer is too large")
        answer = json.loads(text)
        require(answer["receipt"]["complete"], f"the answer is partial: {answer['receipt']}")
        data: Data = answer["untrusted"]
        return data


def require(condition: object, message: str) -> None:
    if not condition:
        raise RuntimeError(message)


async def investigate(tools: Tools) -> str:
    """Returns a sentence that names the release and its failure."""
    explained = await tools.call("explain", {"timeoutMs": 60_000})
    require(explained["causes"], "there is no cause: the demo may still be sending its first minutes, or have run for long")
    cause = explained["causes"][0]
    print(cause["summary"])
    versions = [one["value"] for one in cause["attributes"] if one["key"] == "service.version"]
    require(versions, "no version carries the first cause")
    service, version = cause["service"], versions[0]

    counts = await tools.call("get_services", {"service": [service], "kind": ["entry"], "by": ["version"]})
    rates = {row["version"]: row["errors"] / row["calls"] for row in counts["services"]}
    others = max((rate for other, rate in rates.items() if other != version), default=1.0)
    require(rates[version] > 2 * others, f"the counts do not confirm {version}: {rates}")

    release = f"resource.service.name = {json.dumps(service)} && resource.service.version = {json.dumps(version)}"
    found = await tools.call("search_traces", {"q": f"{{ {release} && status = error }}", "limit": 1})
    require(found["traces"], "no failed trace of the release is stored")
    trace = found["traces"][0]
    failure = trace["failedIn"]

    whole = await tools.call("get_spans", {"traceId": trace["traceId"], "span": [failure["spanId"]]})
    resource = whole["spans"][0]["resource"]["attributes"]
    require(resource["service.version"] == version, f"the trace failed first elsewhere: {resource}")
    return f"{service} {version} fails {rates[version]:.1%} of its calls, other versions {others:.1%}: {failure['message']!r}"


async def run(url: str, handshake: bool) -> str:
    # Imported by name, so that the types of this file can be checked without the package.
    mcp = importlib.import_module("mcp")
    async with mcp.Client(url, mode="legacy" if handshake else "auto") as client:
        listed = await client.list_tools()
        print(f"revision {client.protocol_version}, {len(listed.tools)} tools")
        return await investigate(Tools(client.call_tool))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url", nargs="?", default="http://127.0.0.1:3200/api/mcp")
    parser.add_argument("--handshake", action="store_true", help="begin with `initialize`, as older clients do")
    arguments = parser.parse_args()
    print(asyncio.run(run(arguments.url, arguments.handshake)))


if __name__ == "__main__":
    main()
