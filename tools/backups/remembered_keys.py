"""Records in a replica's directory the public keys to which its backups are encrypted.

The setting `backup-encrypt-to` may come from a flag, a variable or a config file that only the
service knows of. So each start records it where `leftfold backup` finds it, wherever and by
whomever that is run.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.replica.durable_files import replace

KEYS_NAME = "backup-keys.txt"
NEXT_KEY = re.compile(r"[\s,]+(?=age1\w{50}|[\w@.-]+[ \t]+AAAA)")
"""The gap before an age key, or before an SSH key of any type, whose data always begins with AAAA.
"""


def split_keys(texts: Sequence[str]) -> tuple[str, ...]:
    """Split texts, each of which may be a whole file, into single keys.

    An SSH key may end in a comment, so a second key on its line would otherwise pass as that
    comment. Text that is not a key is kept, so that it is later refused rather than ignored.
    """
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
