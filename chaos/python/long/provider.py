"""A stand-in for an OpenID Connect provider. It signs in whoever a check names, without asking."""

import base64
import contextlib
import http.server
import json
import pathlib
import subprocess
import threading
import time
import urllib.parse
from collections.abc import Iterator

from nodes import HOST, Json


def encoded(data: bytes | Json) -> str:
    return base64.urlsafe_b64encode(data if isinstance(data, bytes) else json.dumps(data).encode()).decode().rstrip("=")


def openssl(*words: object, given: str = "") -> bytes:
    return subprocess.run(["openssl", *map(str, words)], input=given.encode(), capture_output=True, check=True).stdout


class Provider(http.server.ThreadingHTTPServer):
    def __init__(self, key: pathlib.Path) -> None:
        super().__init__((HOST, 0), Handler)
        self.key, self.url = key, f"http://{HOST}:{self.server_port}"
        openssl("genrsa", "-out", key, 2048)
        # The claims about the next user.
        self.user: Json = {}

    def id_token(self) -> str:
        now = int(time.time())
        claims = {"iss": self.url, "aud": "spandrel", "iat": now, "exp": now + 3600, "email_verified": True, **self.user}
        text = f"{encoded({'alg': 'RS256', 'kid': 'only'})}.{encoded(claims)}"
        return f"{text}.{encoded(openssl('dgst', '-sha256', '-sign', self.key, given=text))}"

    def document(self, path: str) -> Json:
        if path == "/keys":
            modulus = bytes.fromhex(openssl("rsa", "-in", self.key, "-noout", "-modulus").decode().partition("=")[2])
            return {"keys": [{"kty": "RSA", "kid": "only", "alg": "RS256", "n": encoded(modulus), "e": "AQAB"}]}
        if path == "/token":
            return {"access_token": "opaque", "token_type": "Bearer", "expires_in": 3600, "id_token": self.id_token()}
        places = {"authorization_endpoint": "/authorize", "token_endpoint": "/token", "jwks_uri": "/keys", "issuer": ""}
        return {name: self.url + place for name, place in places.items()}


class Handler(http.server.BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        if url.path == "/authorize":
            asked = dict(urllib.parse.parse_qsl(url.query))
            answer = urllib.parse.urlencode({"code": "any", "state": asked["state"]})
            self.send_response(302)
            self.send_header("Location", f"{asked['redirect_uri']}?{answer}")
            self.end_headers()
        else:
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(self.server.document(url.path)).encode())

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        """The log of oauth2-proxy has the requests that fail."""


@contextlib.contextmanager
def provider(key: pathlib.Path) -> Iterator[Provider]:
    with Provider(key) as running:
        threading.Thread(target=running.serve_forever, daemon=True).start()
        try:
            yield running
        finally:
            running.shutdown()
