"""The part that uses MinIO and Azurite as cold stores, on loopback and with made-up credentials."""

import base64
import contextlib
import email.utils
import hmac
import secrets
from collections.abc import Iterator

from nodes import HOST, Client, Node, free_addresses

from .programs import CACHE, export, from_conda, require, scratch, server, spandrel, wait_until
from .turn import Turn

# The last version that runs on Node.js 20.
AZURITE = "azurite@3.35.0"
AZURE_VERSION = "2023-11-03"
TRACES = 20
# The URL of a store, and the variables that a node needs for it.
Store = tuple[str, dict[str, str]]


@contextlib.contextmanager
def minio(turn: Turn) -> Iterator[Store]:
    program, secret = from_conda(turn, "minio", "minio-server"), secrets.token_hex(16)
    turn.run(program, "--version")
    (address,) = free_addresses(1)
    settings = {"MINIO_ROOT_USER": "test", "MINIO_ROOT_PASSWORD": secret, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    with scratch() as place:
        # A directory is a bucket.
        (place / "data/traces").mkdir(parents=True)
        with server(turn, address, program, "server", f"--address={address}", f"--certs-dir={place}", place / "data", **settings):
            wait_until(turn, "MinIO is ready", lambda: Client(address).ask("/minio/health/cluster")[0] == 200)
            yield f"s3://traces/prod?endpoint=http://{address}", {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": secret}


def create_container(address: str, key: bytes) -> None:
    """Creates the container `traces` of the account `test`, with Azure's Shared Key authorization."""
    headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": AZURE_VERSION}
    # The empty lines are eleven standard headers that the request lacks.
    signed = ["PUT", *[""] * 11, *map(":".join, headers.items()), "/test/test/traces", "restype:container"]
    signature = base64.b64encode(hmac.digest(key, "\n".join(signed).encode(), "sha256")).decode()
    headers["authorization"] = f"SharedKey test:{signature}"
    with contextlib.closing(Client(address).connection) as connection:
        connection.request("PUT", "/test/traces?restype=container", None, headers)
        require(connection.getresponse().status == 201, "Azurite creates a container")


@contextlib.contextmanager
def azurite(turn: Turn) -> Iterator[Store]:
    prefix = CACHE / AZURITE
    if not (program := prefix / "node_modules/.bin/azurite-blob").exists():
        turn.run("npm", "install", f"--prefix={prefix}", "--ignore-scripts", "--no-audit", "--no-fund", AZURITE)
    (address,) = free_addresses(1)
    key = secrets.token_bytes(32)
    written = base64.b64encode(key).decode()
    flags = (f"--blobHost={HOST}", f"--blobPort={address.split(':')[1]}", "--inMemoryPersistence", "--disableTelemetry")
    with server(turn, address, program, *flags, AZURITE_ACCOUNTS=f"test:{written}"):
        create_container(address, key)
        yield "az://traces/prod", {
            "AZURE_STORAGE_ACCOUNT_NAME": "test", "AZURE_STORAGE_ACCOUNT_KEY": written,
            "AZURE_STORAGE_ENDPOINT": f"http://{address}/test", "AZURE_ALLOW_HTTP": "true",
        }


def read_back(node: Node, traces: dict[str, str]) -> None:
    for trace, name in traces.items():
        require(node.json(f"/v1/traces/{trace}").get("cold") is True, f"the trace {trace} comes from the store")
        require(name in node.run("query", "trace", trace), f"the trace {trace} has its span")
    found = node.json("/v1/traces/search", q="{ status = error }", limit=2 * TRACES)
    require({one["traceId"] for one in found["traces"]} == set(traces), "a search finds all traces")
    require(found["receipt"]["complete"] and found["receipt"]["cold"]["archives"] > 0, "the search has read the store")
    node.run("cold", "verify")
    node.run("cold", "status", "--check")


def move_and_found(turn: Turn, program: str, url: str, variables: dict[str, str]) -> None:
    traces = {}
    with Node(program, "--shards=4", env=variables) as node:
        node.run("cold", "on", url)
        for number in range(TRACES):
            trace, request = export(f"span number {number:03}")
            traces[trace] = f"span number {number:03}"
            Client(node.otlp_http).read("/v1/traces", request)

        def have_moved() -> bool:
            # A trace that is still open stays.
            node.run("cold", "move", "--now")
            return all(node.json(f"/v1/traces/{trace}").get("cold") for trace in traces)

        wait_until(turn, "all traces have moved", have_moved)
        read_back(node, traces)
    with Node(program, f"--from-cold={url}", "--take-over", env=variables) as node:
        read_back(node, traces)


STORES = {"MinIO": minio, "Azurite": azurite}


def stores(turn: Turn) -> None:
    """moves traces to MinIO and to Azurite, reads them back, and founds a cluster from each; needs npm"""
    program = spandrel(turn)

    def check(name: str) -> None:
        with STORES[name](turn) as (url, variables):
            move_and_found(turn, program, url, variables)

    turn.check_each(list(STORES), check)
