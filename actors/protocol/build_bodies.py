"""Decodes the body of a TERM_START or an UPGRADE entry. These are the entries that may change which
build (version of the app) is active. build_record.py has the formats."""

from attrs import evolve, frozen

from .build_parts import IN_PARTS
from .build_record import (
    BuildRecord,
    dropped_classes,
    is_rollback,
    may_drop_values,
    refusal_in,
    undoes_migrations,
)
from .slot_layout import EntryKind


@frozen(kw_only=True)
class BuildBody:
    """The decoded body. It holds a build record, a request for a rollback, or the refusal of a
    build. In the first release's logs it holds none of these, but only the build's names, as
    `text`."""

    text: bytes
    """The encoded record as the state stores it. If there is no record, this is the whole body."""
    record: BuildRecord | None = None
    """The record with all its sources, and without the history id and the entropy."""
    history_id: bytes = b""
    entropy: bytes = b""
    may_drop: bool = False
    """Whether an operator has consented to the loss of stored values."""
    undoes_migrations: bool = False
    """Whether an operator has asked to treat the switch to the record's build as a rollback."""
    is_rollback: bool = False
    dropped_classes: tuple[str, ...] = ()
    """The classes whose actors an operator wants a rollback to drop."""
    refusal: tuple[str, str] | None = None
    """The names of a build that the leader has refused, and the reason for the refusal."""


def decode(kind: int, body: bytes, parts: bytes) -> BuildBody:
    """Decode the body of an entry that names a build. `parts` is what the BUILD_PART entries before
    this one have held."""
    may_drop = may_drop_values(body)
    if logged := BuildRecord.read(body):
        sources = parts if logged.sources == IN_PARTS else logged.sources
        record = evolve(logged, sources=sources, history_id=b"", entropy=b"")
        return BuildBody(
            text=record.encode(),
            record=record,
            history_id=logged.history_id,
            entropy=logged.entropy,
            may_drop=may_drop,
            undoes_migrations=undoes_migrations(body),
        )
    if kind != EntryKind.UPGRADE:
        return BuildBody(text=body)
    if is_rollback(body):
        classes = dropped_classes(body)
        return BuildBody(text=body, may_drop=may_drop, is_rollback=True, dropped_classes=classes)
    return BuildBody(text=body, refusal=refusal_in(body))
