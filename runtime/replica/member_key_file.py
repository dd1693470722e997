"""The file of the keys with which a replica proves its membership (protocol/member_proof.py).

The *gateway* is the process that owns the replica's sockets. The *supervisor* starts and monitors
the replica's processes.

The gateway reads it when it starts, and the supervisor writes it. A replica that has lost the file
gets the keys back from the first member that it links with.
"""

from contextlib import suppress
from pathlib import Path

from .durable_files import replace

KEYS_NAME = "member-keys"


def load_member_keys(directory: Path) -> bytes:
    """Return the encoded keys; empty if they cannot be read."""
    try:
        return (directory / KEYS_NAME).read_bytes()
    except OSError:
        return b""


def save_member_keys(directory: Path, encoded: bytes) -> None:
    """Write the file, unless the disk is full or failing, which the journal reports."""
    with suppress(OSError):
        replace(directory / KEYS_NAME, encoded, mode=0o600)
