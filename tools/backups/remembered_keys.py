"""The public keys of a replica's `backup-encrypt-to`, as a file in its directory.

The setting may come from a flag, a variable or a config file that only the service knows of. So each
start records it where `leftfold backup` finds it, wherever and by whomever that is run.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.replica.durable_files import replace

KEYS_NAME = "backup-keys.txt"
NEXT_KEY = re.compile(r"[\s,]+(?=age1\w{50}|[\w@.-]+[ \t]+AAAA)")
"""The gap before an age key, or before an SSH key of any type, whose data always begins so."""


def split_keys(texts: Sequence[str]) -> tuple[str, ...]:
    """The keys in these texts, of which each may be a whole file. A key that follows an SSH key would
    otherwise pass as its comment. What is not a key is kept, to be refused rather than ignored."""
    keys: list[str] = []
    for text in texts:
        lines = [line.strip() for line in text.splitlines()]
        lines = [line for line in lines if line and not line.startswith("#")]
        keys += [key for line in lines for key in NEXT_KEY.split(line)] or [text]
    return tuple(keys)


def remembered_keys(directory: Path) -> tuple[str, ...]:
    """The keys of the replica's last start that had any. Raises OperatorError."""
    try:
        return tuple(filter(None, (directory / KEYS_NAME).read_text().splitlines()))
    except FileNotFoundError, NotADirectoryError:
        return ()
    except OSError as error:
        raise OperatorError(
            f"Cannot read the keys for backups in {directory / KEYS_NAME}: {error.strerror}. Run "
            "this as the replica's user."
        ) from None


def remember_keys(directory: Path, keys: Sequence[str]) -> str:
    """Record the keys of this start, if it has any. Returns a warning, or an empty string."""
    path = directory / KEYS_NAME
    keys = split_keys(keys)
    try:
        if keys and remembered_keys(directory) != keys:
            replace(path, "".join(f"{key}\n" for key in keys).encode())
    except (OSError, OperatorError) as error:
        return (
            f"`leftfold backup` will not find this replica's keys: cannot write {path} ({error})."
        )
    return ""
