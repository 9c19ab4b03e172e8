"""The part that signs in through oauth2-proxy and nginx, which run as docs/operating/sign-in.md says."""

import contextlib
import getpass
import http.cookiejar
import json
import pathlib
import secrets
import shlex
import ssl
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator

from nodes import HOST, Json, Node, free_addresses

from .programs import from_conda, from_debian, from_manual, output, require, scratch, server, spandrel
from .provider import Provider, provider
from .turn import Turn

PAGE, HEADING = "operating/sign-in.md", "nginx with oauth2-proxy"
MANY_GROUPS = 200
REQUEST_SECONDS = 60


class Browser:
    """Signs a user in. It keeps cookies and follows redirections."""

    def __init__(self, url: str, certificate: pathlib.Path, identities: Provider, name: str, groups: list[str]) -> None:
        self.url, self.cookies = url, http.cookiejar.CookieJar()
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(self.cookies),
            urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=certificate)),
        )
        require(self.ask("/v1/session")[0] == 403, "a stranger is refused")
        identities.user = {"sub": name, "email": f"{name}@example.com", "groups": groups}
        status, page = self.ask("/oauth2/start?rd=/")
        require(status == 200 and b"Spandrel</title>" in page, f"{name} gets the first page: {status} {page[:200]!r}")

    def ask(self, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        request = urllib.request.Request(self.url + path, body, {"origin": self.url, "content-type": "application/json"})
        try:
            with self.opener.open(request, timeout=REQUEST_SECONDS) as response:
                return response.status, response.read()
        except urllib.error.HTTPError as refusal:
            return refusal.code, refusal.read()

    def session(self) -> Json:
        status, answer = self.ask("/v1/session")
        require(status == 200, f"the node knows the user: {status} {answer[:200]!r}")
        return dict(json.loads(answer))

    def is_admin(self) -> bool:
        status, _ = self.ask("/v1/admin/flush", b"{}")
        require(status in (200, 403), f"a flush is done or forbidden: {status}")
        return status == 200


def replaced(text: str, changes: dict[str, object]) -> str:
    for old, new in changes.items():
        require(old in text, f"the manual has `{old}`")
        text = text.replace(old, str(new))
    return text


def apply_file(turn: Turn, node: Node, place: pathlib.Path) -> str:
    """Returns the secret of the proxy."""
    made = json.loads(output(turn, node.program, "sign-in", "secret", "--json"))
    (place / "sign-in.yaml").write_text(replaced(from_manual(PAGE, "Setting it up", "yaml"), {"HASH": made["sha256"]}))
    for tenant in ("shop", "billing"):
        node.run("tenant", "create", tenant)
    node.run("sign-in", "apply", place / "sign-in.yaml")
    node.run("access", "set", "always")
    return str(made["secret"])


@contextlib.contextmanager
def proxies(turn: Turn, place: pathlib.Path, node: Node, identities: Provider) -> Iterator[str]:
    """Gives the URL of nginx, whose certificate is `traces.example.pem`."""
    oauth2_proxy, nginx = from_conda(turn, "oauth2-proxy", "oauth2-proxy"), from_debian("nginx")
    turn.run(oauth2_proxy, "--version")
    turn.run(nginx, "-v")
    front, auth = free_addresses(2)
    files = ("-keyout", place / "traces.example.key", "-out", place / "traces.example.pem")
    names = ("-subj", "/CN=test", "-addext", f"subjectAltName=IP:{HOST}")
    turn.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, *files)
    (place / "client.secret").write_text(secrets.token_hex(16))
    command = replaced(from_manual(PAGE, HEADING, "sh"), {
        "\\\n": "", "127.0.0.1:4180": auth, "https://login.example": identities.url, "traces.example": front,
        "client.secret": place / "client.secret", "$COOKIE_SECRET": secrets.token_hex(16),
    })
    block = replaced(from_manual(PAGE, HEADING, "nginx"), {
        "listen 443": f"listen {front}", "/etc/nginx/tls": place, "127.0.0.1:4180": auth, "127.0.0.1:3200": node.http,
        "SECRET": apply_file(turn, node, place),
    })
    temporary = " ".join(f"{name}_temp_path {place}/{name};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    process = f"daemon off; master_process off; user {getpass.getuser()}; pid {place}/pid; error_log stderr; events {{}}"
    (place / "nginx.conf").write_text(f"{process}\nhttp {{ access_log off; {temporary}\n{block}}}\n")
    with server(turn, auth, oauth2_proxy, *shlex.split(command)[1:]), server(turn, front, nginx, "-p", place, "-c", "nginx.conf"):
        yield f"https://{front}"


def a_reader(browser: Browser) -> None:
    session = browser.session()
    require((session["user"], session["tenants"]) == ("ann", ["shop"]), f"ann reads only the shop: {session}")
    require(not browser.is_admin(), "a reader changes nothing")
    browser.ask("/oauth2/sign_out")
    require(browser.ask("/v1/session")[0] == 403, "signing out ends the session")


def an_admin(browser: Browser) -> None:
    require(browser.is_admin(), "the user has the rights of platform")


def a_user_without_rights(browser: Browser) -> None:
    status, answer = browser.ask("/v1/session")
    require(status == 403 and b"no_access" in answer, "the node refuses the user")


# The groups of a user, and what must hold once they are signed in.
CHECKS = {
    "a reader": (["shop-team"], a_reader),
    "a reader with many groups": ([*(str(uuid.uuid4()) for _ in range(MANY_GROUPS)), "shop-team"], a_reader),
    "an admin": (["platform"], an_admin),
    "a user without rights": (["design"], a_user_without_rights),
    "the comma of which the manual warns": (["design, platform"], an_admin),
}


def sign_in(turn: Turn) -> None:
    """signs in through oauth2-proxy and nginx as the manual says, with a stand-in for the provider; needs nginx"""
    with scratch() as place, Node(spandrel(turn)) as node, contextlib.ExitStack() as stack:
        identities = stack.enter_context(provider(place / "provider.key"))
        url = stack.enter_context(proxies(turn, place, node, identities))

        def check(name: str) -> None:
            groups, judge = CHECKS[name]
            judge(Browser(url, place / "traces.example.pem", identities, "ann", groups))

        turn.check_each(list(CHECKS), check)
