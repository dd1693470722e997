"""The tokens that a replica requires of its clients: where they come from, and who may see them.

They come from a file (runtime/replica/token_file.py), or from LEFTFOLD_TOKEN, which the operator's
commands read too. None comes from the command line, which every user of the machine can read.
"""

import os
import sys
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.protocol.client_frames import TOKEN_VARIABLE, fitted_token
from ...runtime.replica.start_options import START_NAME, StartOptions
from ...runtime.replica.token_file import Token, read_token_file


def find_tokens(
    file: Path | None,
    last_start: StartOptions | None = None,
    *,
    is_reloaded: bool = True,
) -> tuple[tuple[str, ...], tuple[Token, ...], str]:
    """Return the environment's secret, the file's tokens, and the file's name, if any.

    The first of these is used: `file`, the environment, and the file of the last start
    (`last_start`). With `is_reloaded`, the gateway will read the file again, and warn about lines
    that grant nothing. Otherwise the warnings are printed here. Raises OperatorError.
    """

    def warn(message: str) -> None:
        if not (is_reloaded and (file is None or file.is_file())):  # A pipe is read only once.
            print(f"leftfold: {message}", file=sys.stderr)

    if file is not None:
        return (), read_token_file(file, warn), str(file)
    if os.environ.get(TOKEN_VARIABLE):
        return (fitted_token(os.environ[TOKEN_VARIABLE]),), (), ""
    if last_start is not None and last_start.token_file:
        return (), read_token_file(Path(last_start.token_file), warn), last_start.token_file
    if last_start is not None and last_start.had_tokens:
        raise OperatorError(
            "At its last start this replica required a token from its clients, and tokens are "
            f"not stored: set {TOKEN_VARIABLE}, or give --token-file. To do without "
            f"tokens, remove {START_NAME} from its directory, and give its addresses again."
        )
    return (), (), ""


def environment_without_token() -> dict[str, str]:
    """The environment for replicas on this machine whose clients have no token."""
    return {name: value for name, value in os.environ.items() if name != TOKEN_VARIABLE}
