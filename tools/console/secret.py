"""The secret in the console's link, which keeps other users of the machine out.

Each start draws a new secret, unless its parent process passes one. `leftfold dev` does, so that an
open tab keeps working when it restarts the console.
"""

import os
import secrets

SECRET_VARIABLE = "_LEFTFOLD_CONSOLE_SECRET"
SECRET_BYTES = 16


def new_secret() -> str:
    """A secret that can be part of a path."""
    return secrets.token_hex(SECRET_BYTES)


def take_secret() -> str:
    """Return the parent's secret, or a new one. It is removed from the environment, so that no
    child inherits it.
    """
    return os.environ.pop(SECRET_VARIABLE, "") or new_secret()
