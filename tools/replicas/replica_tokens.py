"""The tokens that a replica wants from its clients: where they come from, and who may see them.

They are in a file (runtime/replica/token_file.py), or in LEFTFOLD_TOKEN, as for the commands that ask a replica. A
token on the command line works too, and is taken out of the list of processes at once.
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.protocol.client_frames import TOKEN_VARIABLE
from ...runtime.replica.start_options import START_NAME, StartOptions
from ...runtime.replica.token_file import Token, read_token_file

HIDDEN = "..."


def read_tokens(
    given: Sequence[str], file: Path | None, before: StartOptions | None = None
) -> tuple[tuple[str, ...], str]:
    """As `find_tokens`, for those who know no roles: all secrets, and the name of the file."""
    plain, from_file, name = find_tokens(given, file, before)
    return (*plain, *(token.secret for token in from_file)), name


def find_tokens(
    given: Sequence[str], file: Path | None, before: StartOptions | None = None
) -> tuple[tuple[str, ...], tuple[Token, ...], str]:
    """Return the secrets that are in no file, the tokens of the file, and its name, if there is one.

    What is given counts, then the environment, then the file of the last start (`before`). Raises
    OperatorError.
    """
    if given or file is not None:
        _hide(given)
        return tuple(given), read_token_file(file) if file else (), str(file or "")
    if os.environ.get(TOKEN_VARIABLE):
        return (os.environ[TOKEN_VARIABLE],), (), ""
    if before is not None and before.token_file:
        return (), read_token_file(Path(before.token_file)), before.token_file
    if before is not None and before.had_tokens:
        raise OperatorError(
            f"At its last start this replica wanted a token from its clients, and tokens are not kept: set {TOKEN_VARIABLE}, "
            f"or give --token-file. To let every client connect, remove {START_NAME} from its directory, and give its "
            "addresses again."
        )
    return (), (), ""


def environment_without_token() -> dict[str, str]:
    """The environment for replicas on this machine whose clients have no token."""
    return {name: value for name, value in os.environ.items() if name != TOKEN_VARIABLE}


def _hide(tokens: Sequence[str]) -> None:
    """Show this process without its tokens in the list of processes."""
    secrets = [token for token in tokens if token]
    if not secrets or not any(token in word for token in secrets for word in sys.orig_argv):
        return  # A test or another program has called this function.
    from setproctitle import setproctitle

    words = [*sys.orig_argv]
    for at, word in enumerate(words):
        option, equals, value = word.partition("=")
        if value in secrets and equals:
            words[at] = f"{option}={HIDDEN}"
        elif word in secrets:
            words[at] = HIDDEN
    setproctitle(" ".join(words))
