"""What a backup holds: `backup.json`, which is written last, so that a backup without it is not
finished.

A backup is a directory, or the same files in a tar:

    identity.json                      as in the replica's directory
    snapshots/snapshot-<index>.lfs     the newest one; with --from, older ones
    journal/<segment>.log              the log from there on; the last segment ends where the log
                                       did
    backup.json                        this manifest

The manifest names every file with its size and a crc32 of each 256 KiB, and holds a crc32 of
itself. Anything truncated, changed or swapped is therefore detected, by file and offset, without
parsing the files.
"""

import json
import re
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, BinaryIO

import attrs
from attrs import define, field, frozen

from ...runtime.errors import NewerFormat, OperatorError

FORMAT = 1
NAME = "backup.json"
BLOCK_BYTES = 256 * 1024
MEMBER = re.compile(
    r"identity\.json|backup\.json|snapshots/snapshot-\d{20}\.lfs|journal/\d{8}\.log"
)


@frozen
class Member:
    """One file of a backup."""

    path: str
    size: int
    block_crcs: tuple[int, ...]


@frozen(kw_only=True)
class Manifest:
    """A backup's description of itself."""

    app: str
    cluster_id: str
    replica_id: int
    first: int
    """The first entry that the backup can be restored to. `last` is the last."""
    last: int
    snapshot: int
    """The index of the backup's newest snapshot, or 0 if it has none and holds the whole log."""
    created_ns: int
    members: tuple[Member, ...] = ()

    @property
    def size(self) -> int:
        """The bytes of all files."""
        return sum(member.size for member in self.members)

    def to_json(self) -> bytes:
        """The content of backup.json."""
        fields = attrs.asdict(self) | {"format": FORMAT}
        return _encode(fields | {"crc32": zlib.crc32(_encode(fields))})

    @classmethod
    def from_json(cls, text: bytes, where: str) -> Manifest:
        """Decode a manifest and check its checksum. Raises OperatorError."""
        try:
            fields: dict[str, Any] = json.loads(text)
            crc = fields.pop("crc32")
            # The checksum covers the decoded fields. Encoding them again must give the same text,
            # or a change that decodes alike, such as added whitespace, would go unnoticed.
            if _encode(fields | {"crc32": crc}) != text or crc != zlib.crc32(_encode(fields)):
                raise damaged(where, 0, "its checksum does not match")
            version = fields.pop("format")
            if version > FORMAT:
                raise NewerFormat(
                    f"{where} has backup format {version}, which this leftfold is too old to read. "
                    "Restore it with the version that wrote it, or a later one."
                )
            members = [
                Member(
                    str(member["path"]), int(member["size"]), tuple(map(int, member["block_crcs"]))
                )
                for member in fields.pop("members")
            ]
            return cls(**fields, members=tuple(members))
        except (KeyError, TypeError, ValueError, AttributeError, RecursionError) as error:
            raise damaged(where, 0, f"it does not decode ({error})") from None


def _encode(fields: dict[str, Any]) -> bytes:
    return json.dumps(fields, separators=(",", ":")).encode() + b"\n"


@define
class Blocks:
    """Passes bytes through, and counts and checksums them by blocks."""

    chunks: Iterable[bytes]
    size: int = field(default=0, init=False)
    crcs: list[int] = field(factory=list[int], init=False)

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self.chunks:
            view = memoryview(chunk)
            while view:
                room = BLOCK_BYTES - self.size % BLOCK_BYTES
                part, view = view[:room], view[room:]
                if room == BLOCK_BYTES:  # A new block begins.
                    self.crcs.append(0)
                self.crcs[-1] = zlib.crc32(part, self.crcs[-1])
                self.size += len(part)
            yield chunk

    def member(self, path: str) -> Member:
        """The manifest entry for the bytes that have passed through."""
        return Member(path, self.size, tuple(self.crcs))


def verify(directory: Path, label: str | None = None) -> Manifest:
    """Compare all files of a backup with its manifest; `label` is its name in messages.

    Raises OperatorError with file and offset.
    """
    name = label or str(directory)
    manifest = read_manifest(directory, name)
    for member in manifest.members:
        if MEMBER.fullmatch(member.path) is None:
            raise damaged(
                f"{name}/{NAME}", 0, f"it lists {member.path}, which does not belong in a backup"
            )
        verify_member(directory / member.path, f"{name}/{member.path}", member)
    return manifest


def read_manifest(directory: Path, name: str) -> Manifest:
    """The manifest of a backup. Raises OperatorError."""
    path = directory / NAME
    try:
        text = path.read_bytes()
    except FileNotFoundError:
        raise UnusableBackup(
            f"{name} is not a backup, or one that was not finished: it has no {NAME}. "
            "Name what `leftfold backup` wrote."
        ) from None
    except OSError as error:
        raise OperatorError(f"Cannot read {name}: {error.strerror}.") from None
    return Manifest.from_json(text, f"{name}/{NAME}")


def verify_member(path: Path, name: str, member: Member) -> None:
    """Compare a file with its manifest entry. Raises OperatorError."""
    try:
        with path.open("rb") as file:
            verify_bytes(file, name, member)
    except FileNotFoundError:
        raise damaged(name, 0, "the file is missing") from None
    except OSError as error:
        raise OperatorError(f"Cannot read {name}: {error.strerror}.") from None


def verify_bytes(file: BinaryIO, name: str, member: Member) -> None:
    """Compare an open file with its manifest entry. Raises OperatorError."""
    for number, crc in enumerate(member.block_crcs):
        offset = number * BLOCK_BYTES
        wanted = min(BLOCK_BYTES, member.size - offset)
        block = file.read(wanted)
        if len(block) < wanted:
            raise damaged(
                name, offset + len(block), f"it ends here, but should have {member.size} bytes"
            )
        if zlib.crc32(block) != crc:
            reason = f"the next {len(block)} bytes are not what was written"
            raise damaged(name, offset, reason)
    if file.read(1):
        raise damaged(name, member.size, "something follows its end")


class UnusableBackup(OperatorError):
    """The fault is in this backup, so another one may work."""


def damaged(name: str, offset: int, reason: str) -> UnusableBackup:
    """The error for a backup that must not be used."""
    return UnusableBackup(
        f"The backup is damaged: {name} at offset {offset}: {reason}. Use another backup."
    )
