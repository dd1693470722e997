"""Encodes in the id of a restored cluster whose log it continues, and from which entry. The
*origin* is the cluster whose backup was restored.

    5 random bytes │ the first 4 bytes of the origin's id │ u40 the last shared index │ u16 CRC

A restored log uses the indexes after that entry again, so a position from the origin may mean
another event here. Every member and every client knows the id, so they can detect that without any
further message. The id names only the direct origin. Other ids are random throughout, as are the
ids that older releases made.
"""

import os
from binascii import crc_hqx
from typing import NamedTuple

SHORT_ID_BYTES = 4
AWAITS_PURPOSE = (
    "This cluster was restored from a backup, and runs no effect until you say what it is: run "
    "`leftfold restored replacement` if the original is gone for good, or `leftfold restored copy`."
)
IS_COPY = "This cluster is a copy, so its effects get other idempotency keys than production's."
"""What workers and commands say of a restored cluster (actors/machine_state/restores.py)."""
_RANDOM_BYTES, _INDEX_BYTES = 5, 5
_INDEX_AT = _RANDOM_BYTES + SHORT_ID_BYTES
_CRC_AT = _INDEX_AT + _INDEX_BYTES


class RestorePoint(NamedTuple):
    """The point at which a restored cluster's log diverges from the log of its *origin*, the
    cluster whose backup was restored."""

    origin: bytes
    """The first bytes of the origin's cluster id."""
    last_index: int


def restored_cluster_id(origin: bytes, index: int) -> bytes:
    """Return a new id for a cluster that continues another's log after this entry."""
    fields = os.urandom(_RANDOM_BYTES) + origin[:SHORT_ID_BYTES] + index.to_bytes(_INDEX_BYTES)
    return fields + _crc(fields)


def restore_point(cluster_id: bytes) -> RestorePoint | None:
    """Return where a restored cluster parts from its origin, or None if it was not restored."""
    if cluster_id[_CRC_AT:] != _crc(cluster_id[:_CRC_AT]):
        return None
    index = int.from_bytes(cluster_id[_INDEX_AT:_CRC_AT])
    return RestorePoint(cluster_id[_RANDOM_BYTES:_INDEX_AT], index)


def last_shared_index(one: bytes, other: bytes) -> int:
    """Return the last entry that the logs of two different clusters are known to share, or 0.

    They share entries if one was restored from the other, or both from a third. An id may be given
    as only its first bytes.
    """
    one_point, other_point = restore_point(one), restore_point(other)
    if one_point and other.startswith(one_point.origin):
        return one_point.last_index
    if other_point and one.startswith(other_point.origin):
        return other_point.last_index
    if one_point and other_point and one_point.origin == other_point.origin:
        return min(one_point.last_index, other_point.last_index)
    return 0


def _crc(fields: bytes) -> bytes:
    return crc_hqx(fields, 0xFFFF).to_bytes(2)
