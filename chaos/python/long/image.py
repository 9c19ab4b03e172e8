"""The part that builds the last stage of the Dockerfile and runs it, with Buildah and without a container engine.

Buildah's chroot mode uses the network of this machine, so the node gets free ports on loopback in place of its own.
"""

import os
import pathlib
import re
import shlex
import shutil
import signal

from nodes import Client, free_addresses

from .programs import export, from_debian, from_manual, output, require, scratch, server, spandrel, wait_until
from .turn import Turn

DOCKERFILE = pathlib.Path("docs/deploy/Dockerfile")
BUILT = "--from=build /source/target/release/"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def build(turn: Turn, buildah: list[str], place: pathlib.Path) -> None:
    """Builds the image `spandrel`. A new Debian stands in for the base, and a ready program for the first stage."""
    base, _, stage = DOCKERFILE.read_text().rpartition("\nFROM debian:")[2].partition("\n")
    turn.run(from_debian("debootstrap"), "--variant=minbase", base.removesuffix("-slim"), place / "debian")
    context = place / "context"
    shutil.copytree("docs", context / "docs")
    shutil.copy("CHANGELOG.md", context)
    shutil.copy(spandrel(turn), context / "spandrel")
    (place / "debian").rename(context / "debian")
    (context / "Dockerfile").write_text(f"FROM scratch\nCOPY debian /\nENV PATH={PATH}\n{stage.replace(BUILT, '')}")
    turn.run(*buildah, "build", "--pull-never", "--isolation=chroot", "--format=docker", "--tag=localhost/spandrel", context)


def run_one_node(turn: Turn, buildah: list[str], place: pathlib.Path) -> None:
    """Runs the `docker run` of the manual."""
    line = from_manual("start/install.md", "Container", "sh").partition("docker run")[2].replace("\\\n", "")
    options, arguments = re.split(r" spandrel:[\d.]+ ", line)
    http, grpc, otlp, link = free_addresses(4)
    for port, address in ((3200, http), (4317, grpc), (4318, otlp)):
        arguments = arguments.replace(f"0.0.0.0:{port}", address)
    variables = [*re.findall(r"-e (\S+)", options), f"SPANDREL_LINK_ADDR={link}", f"SPANDREL_ADDR=http://{http}"]
    container = output(turn, *buildah, "from", "--pull-never", "localhost/spandrel")
    entrypoint = output(turn, *buildah, "inspect", "--format={{index .Docker.Config.Entrypoint 0 | println}}", container)
    # Docker gives a new volume the owner and the mode of the image's directory.
    turn.run("cp", "--archive", f"{output(turn, *buildah, 'mount', container)}/data", place / "volume")
    settings = (f"--volume={place}/volume:/data", *(f"--env={one}" for one in variables))
    inside = (*buildah, "run", "--isolation=chroot", *settings, container, "--")
    require(output(turn, *inside, "id", "-u") == "10001", "the image does not run as root")
    # The job of the chart needs them.
    turn.run(*inside, "sh", "-c", "curl --version && jq --version")

    trace, request = export("in the image")
    for is_first in (True, False):
        # Buildah passes no signal on, so the node is stopped by the pid that it writes.
        start = ("sh", "-c", 'echo $$ >/tmp/pid && exec "$@"', "sh", entrypoint, *shlex.split(arguments))
        with server(turn, http, *inside, *start) as exit_code:
            wait_until(turn, "the node is ready", lambda: Client(http).ask("/ready")[0] == 200)
            require(Client(otlp).ask("/v1/traces", request)[0] == 401, "the node asks for a token")
            if is_first:
                lines = output(turn, *inside, "sh", "-c", "spandrel token create --role ingest 2>/dev/null")
                sender = Client(otlp)
                sender.headers["authorization"] = f"Bearer {lines.strip()}"
                sender.read("/v1/traces", request)
            require("in the image" in output(turn, *inside, "spandrel", "query", "trace", trace), "the span is found")
            os.kill(int(output(turn, *inside, "cat", "/tmp/pid")), signal.SIGTERM)
            wait_until(turn, "the node stops", lambda: exit_code() is not None)
            require(exit_code() == 0, "the node stops in good order")


def image(turn: Turn) -> None:
    """builds the last stage of the Dockerfile, and runs one node as the manual says; needs root, buildah and debootstrap"""
    require(os.geteuid() == 0, "this part runs as root, which debootstrap needs")

    def check(_: str) -> None:
        with scratch() as place:
            buildah = [from_debian("buildah"), f"--root={place}/images", f"--runroot={place}/run", "--storage-driver=vfs"]
            turn.run(buildah[0], "--version")
            build(turn, buildah, place)
            run_one_node(turn, buildah, place)

    turn.check_each(["one node"], check)
