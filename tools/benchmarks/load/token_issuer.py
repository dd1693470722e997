"""An identity provider on loopback, for jwt_login.py: it signs tokens, and serves its public key."""

import json
import threading
import time
from collections.abc import Generator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm

from .jwt_login import AUDIENCE

KEY_ID = "1"
TOKEN_S = 24 * 3600


class TokenIssuer(ThreadingHTTPServer):
    """An identity provider with one RSA key."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _KeySet)
        self.url = f"http://127.0.0.1:{self.server_port}"
        private_key = rsa.generate_private_key(65537, 2048)
        self.key = jwt.PyJWK(RSAAlgorithm.to_jwk(private_key, as_dict=True))
        self.public_key = RSAAlgorithm.to_jwk(private_key.public_key(), as_dict=True)

    def token_of(self, user: str) -> str:
        """Sign a token that outlasts the benchmark."""
        claims = {"iss": self.url, "aud": AUDIENCE, "sub": user, "exp": time.time() + TOKEN_S}
        return jwt.encode(claims, self.key, "RS256", {"kid": KEY_ID})


class _KeySet(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        assert isinstance(self.server, TokenIssuer)
        key = self.server.public_key | {"kid": KEY_ID}
        self.send_response_only(HTTPStatus.OK)
        self.end_headers()
        self.wfile.write(json.dumps({"keys": [key]}).encode())


@contextmanager
def token_issuer() -> Generator[TokenIssuer]:
    """Serve during the block."""
    with TokenIssuer() as issuer:
        threading.Thread(target=issuer.serve_forever).start()
        try:
            yield issuer
        finally:
            issuer.shutdown()
