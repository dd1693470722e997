"""Logins without accounts, for the card game: `--caller leftfold.actors.cards.guests:who`.

The page invents a secret, and its token is "SECRET NAME". The caller is the name with a digest of the
token, so only the browser that knows the secret can play as that guest.
"""

from hashlib import blake2b

SECRET_LENGTH_MIN, NAME_LENGTH_MAX = 16, 16


def who(token: str) -> str | None:
    """The guest who has this token."""
    secret, _, name = token.partition(" ")
    if len(secret) < SECRET_LENGTH_MIN or not 0 < len(name) <= NAME_LENGTH_MAX:
        return None
    return f"{name}#{blake2b(token.encode(), digest_size=10).hexdigest()}"
