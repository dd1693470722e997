"""The state of the mirrors beside a replica, for `leftfold status` and the metrics.

A *mirror* is a process that copies the actors' state into PostgreSQL tables (tools/mirror/). Each
mirror replaces a file in the replica's directory every few seconds. The lag is computed when the
file is read, so a dead mirror's lag keeps growing.
"""

from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

import msgspec
from attrs import define

SILENT_S = 60.0


@define
class MirrorRecord:
    """The contents of a file mirror-*.json. Its times are Unix timestamps."""

    target: str
    fresh_s: float
    """The tables have all changes up to this time, whichever mirror has written them."""
    written_s: float = 0.0
    is_writing: bool = False
    problem: str = ""
    """Why this mirror cannot keep the tables fresh."""
    warning: str = ""
    """What is missing from the tables, or may have been wrong."""
    difference: str = ""
    """The difference that made the mirror start over. It is cleared when the mirror next agrees
    with a snapshot.
    """
    classes: tuple[str, ...] = ()
    omitted: tuple[str, ...] = ()
    has_references: bool = False
    """The setting `references` that the mirror was started with. `leftfold upgrade --check` reads
    it, and also `classes` and `omitted`."""

    @classmethod
    def resume(cls, directory: Path, target: str, now_s: float) -> MirrorRecord:
        """Return the record for a mirror that is starting. It inherits the previous process's
        `fresh_s` and `difference`, so that a restart hides neither a lag nor a difference.
        """
        last = _load(_path(directory, target)) or cls(target, now_s)
        return cls(target, last.fresh_s, difference=last.difference)

    def save(self, directory: Path) -> None:
        """Replace the file. Raises OSError."""
        path = _path(directory, self.target)
        new = path.with_suffix(".new")
        new.touch(0o600)  # A warning may name an actor.
        new.write_bytes(msgspec.json.encode(self))
        with suppress(FileNotFoundError):  # A second mirror of the same tables has renamed it.
            new.replace(path)


def _path(directory: Path, target: str) -> Path:
    return directory / f"mirror-{sha256(target.encode()).hexdigest()[:8]}.json"


def _load(path: Path) -> MirrorRecord | None:
    with suppress(OSError, msgspec.MsgspecError):
        return msgspec.json.decode(path.read_bytes(), type=MirrorRecord)
    return None


def mirror_records(directory: Path) -> dict[Path, MirrorRecord]:
    """The readable records in a replica's directory."""
    paths = sorted(directory.glob("mirror-*.json"))
    return {path: record for path in paths if (record := _load(path))}


def mirror_status(directory: Path, now_s: float) -> list[dict[str, Any]]:
    """Describe each mirror, for `leftfold status --json`."""
    mirrors: list[dict[str, Any]] = []
    for path, record in mirror_records(directory).items():
        problem, silent_s = record.problem, now_s - record.written_s
        is_silent = silent_s > SILENT_S
        if is_silent:
            silence = f"It has not reported for {silent_s:,.0f} s: start it, or delete {path}."
            problem = f"{problem} {silence}".lstrip()
        mirrors.append(
            {
                "target": record.target,
                "writes": record.is_writing and not is_silent,
                "lag_s": round(max(0.0, now_s - record.fresh_s), 1),
                "problem": problem or None,
                "warning": record.warning or None,
            }
        )
    return mirrors


def mirror_lines(mirrors: list[dict[str, Any]]) -> Iterator[str]:
    """The result of `mirror_status` in human-readable form."""
    for mirror in mirrors:
        if mirror["problem"]:
            role = "STALLED"
        elif mirror["writes"]:
            role = "writing"
        else:
            role = "standing by"
        line = (
            f"mirror to {mirror['target']}: {role}, the tables are {mirror['lag_s']:,.0f} s behind"
        )
        yield ". ".join(filter(None, [line, mirror["problem"] or mirror["warning"]]))
