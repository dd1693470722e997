"""An identity provider on loopback, for the login.py of the guide to access control: it signs
tokens, and serves its public keys."""

import contextlib
import json
import threading
import time
from collections.abc import Iterator
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm


class IdentityProvider(ThreadingHTTPServer):
    """It has one key at a time."""

    def __init__(self, host: str = "127.0.0.1") -> None:
        super().__init__((host, 0), _Keys)
        self.url = f"http://{host}:{self.server_port}"
        self.status = HTTPStatus.OK
        self.asked, self.may_answer = threading.Event(), threading.Event()
        self.may_answer.set()
        self.key_number = 0
        self.rotate()

    def rotate(self) -> None:
        """Replace the key."""
        private_key = rsa.generate_private_key(65537, 2048)
        self.key = jwt.PyJWK(RSAAlgorithm.to_jwk(private_key, as_dict=True))
        self.public_key = RSAAlgorithm.to_jwk(private_key.public_key(), as_dict=True)
        self.key_number += 1

    def token(self, **claims: Any) -> str:
        """A valid token, unless `claims` make it otherwise."""
        usual = {"iss": self.url, "aud": "clubs", "sub": "ann", "exp": time.time() + 3_600}
        return jwt.encode(usual | claims, self.key, "RS256", {"kid": str(self.key_number)})


class _Keys(BaseHTTPRequestHandler):
    server: IdentityProvider

    def do_GET(self) -> None:
        provider = self.server
        provider.asked.set()
        provider.may_answer.wait()
        key = provider.public_key | {"kid": str(provider.key_number)}
        self.send_response(provider.status)
        self.end_headers()
        self.wfile.write(json.dumps({"keys": [key]}).encode())

    def log_message(self, format: str, *args: Any) -> None:
        pass


@contextlib.contextmanager
def identity_provider(login: Path, host: str = "127.0.0.1") -> Iterator[IdentityProvider]:
    """Run one, and make it the issuer in this file. `host` is for a test in a network of its own."""
    with IdentityProvider(host) as provider:
        source = login.read_text()
        assert "https://login.example" in source
        login.write_text(source.replace("https://login.example", provider.url))
        threading.Thread(target=provider.serve_forever, args=[0.01]).start()
        try:
            yield provider
        finally:
            provider.may_answer.set()
            provider.shutdown()
