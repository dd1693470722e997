"""The secret in the console's link. Each start draws one, unless its parent has.

`leftfold dev` passes its own, so that an open tab keeps working when it restarts the console.
"""

import os
import secrets

SECRET_VARIABLE = "_LEFTFOLD_CONSOLE_SECRET"
SECRET_BYTES = 16


def new_secret() -> str:
    """A secret that can be part of a path."""
    return secrets.token_hex(SECRET_BYTES)


def take_secret() -> str:
    """The parent's secret, or a new one. No child inherits it."""
    return os.environ.pop(SECRET_VARIABLE, "") or new_secret()
