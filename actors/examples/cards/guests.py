"""Logins without accounts, for the card game: `--caller leftfold.actors.cards.guests:who`.

A guest chooses a name, the page draws a random secret, and the token is "SECRET.NAME". The caller is
the name with a digest of the token. Others see the caller, but cannot derive the token from it, and
whoever chooses the same name is another guest. Nothing is stored, so any web server can check a token.
"""

import re
from hashlib import blake2b

TOKEN = re.compile(r"[0-9a-f]{32}\.(?P<name>.{1,16})")
UNPRINTED_IN_NAMES = re.compile(r"[\u00a0\u202f\u3000\u200c\u200d]")
"""No-break and wide spaces, and the joiners that emoji and some scripts need."""


def who(token: str) -> str | None:
    """The guest who has this token, or None if it is malformed."""
    match = TOKEN.fullmatch(token)
    if match is None:
        return None
    printed = UNPRINTED_IN_NAMES.sub("", match["name"])
    if not printed.strip() or not printed.isprintable():
        return None
    return f"{match['name']}#{blake2b(token.encode(), digest_size=12).hexdigest()}"
