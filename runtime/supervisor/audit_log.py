"""The audit log: which token made each operator request that this replica received, and which
requests were refused because of their token's role. One JSON object per line.

A *token* is a client's secret, and its *role* says what the client may do. The gateway process
makes the records, and the supervisor writes them with this module.

The file is opened for each write, so it can be rotated. Refusals go to a separate file, so that no
client can push operators' actions out of the log.
"""

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ...actors.protocol.plain_text import one_line
from ..replica.durable_files import replace

AUDIT_NAME, REFUSED_NAME = "audit.jsonl", "refused.jsonl"
FILE_BYTES_MAX = 8 << 20
"""A larger file is rotated to the suffix .1, replacing the previous one."""
INSPECTION = re.compile(rb'^(\{"time": "([^"]*)".*"request": "inspect [^ "]*) .*"\}$', re.MULTILINE)
"""Matches the record of an inspection of an actor. Group 1 is the record without the actor's key,
and group 2 is its time."""


def write_audit(directory: Path, records: list[dict[str, Any]]) -> Iterator[tuple[str, str]]:
    """Append the gateway's records. Yields the level and the text of lines for the output."""
    time = _time_text(datetime.now(UTC))
    for name, permitted in ((AUDIT_NAME, True), (REFUSED_NAME, False)):
        selected = [record for record in records if record.get("permitted", False) == permitted]
        if not selected:
            continue
        path = directory / name
        try:
            if path.exists() and path.stat().st_size > FILE_BYTES_MAX:
                path.replace(f"{path}.1")
            with path.open("a") as file:
                file.writelines(f"{json.dumps({'time': time} | record)}\n" for record in selected)
        except OSError as error:
            yield "warning", f"Cannot write {path}: {error.strerror}."
    for record in records:
        if record.get("permitted"):
            times = f" {record['count']:,} more" if "count" in record else ""
            yield (
                "notice",
                f"Operator {record['token']} requests{times}: {one_line(record['request'])}",
            )


def erase_keys(directory: Path, time_ns: int) -> Iterator[str]:
    """Remove the actor's key, which may name a person, from the records of inspections up to this
    time.

    Who inspected which type of actor stays on record. Yields a warning for each file that cannot be
    rewritten.
    """
    last = _time_text(datetime.fromtimestamp(time_ns / 1e9, UTC)).encode()

    def without_key(inspection: re.Match[bytes]) -> bytes:
        start_of_record, time = inspection.groups()
        # The times are in ISO format, so they compare as text.
        return start_of_record + b'"}' if time <= last else inspection[0]

    for name in (AUDIT_NAME, REFUSED_NAME):
        for path in (directory / name, directory / f"{name}.1"):
            try:
                text = path.read_bytes() if path.exists() else b""
                erased = INSPECTION.sub(without_key, text)
                if erased != text:
                    replace(path, erased)
            except OSError as error:
                yield f"Cannot erase the old keys in {path}: {error.strerror}."


def _time_text(time: datetime) -> str:
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")
