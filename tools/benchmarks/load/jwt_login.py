"""The JWT login of docs/guides/access-control.md, for benchmarks/deployed.py. A test compares them."""
# ruff: noqa: LOG015

import logging

import jwt  # pip install "pyjwt[crypto]>=2.15"

from leftfold import remember_login

ISSUER = "https://login.example"  # your identity provider
AUDIENCE = "clubs"  # its name for this app
KEYS = jwt.PyJWKClient(f"{ISSUER}/.well-known/jwks.json", timeout=5)
SKEW_S = 30  # how far its clock may be off


@remember_login(for_s=60)
def who(token: str) -> tuple[str | int, float] | None:
    if not token:
        return None
    try:
        claims = jwt.decode(
            token,
            KEYS.get_signing_key_from_jwt(token),
            algorithms=["RS256"],
            audience=AUDIENCE,
            issuer=ISSUER,
            leeway=SKEW_S,
            options={"require": ["exp", "sub"], "verify_sub": False},  # It may be a number.
        )
    except jwt.PyJWKClientConnectionError:
        raise  # This is no refusal: the page tries again.
    except jwt.PyJWTError as error:
        logging.warning("Refused a token: %r", error)
        return None
    return claims["sub"], claims["exp"] + SKEW_S
