"""Positions that know their cluster, so that a subscriber learns when a restore has invalidated its
position."""

import re
from functools import lru_cache
from typing import ClassVar

from ..protocol.client_frames import END_OF_INDEX, Position

_TEXT = re.compile(r"([0-9a-f]{32}):(\d{1,19})\.(\d{1,10})\.(\d{1,10})")


class ClusterPosition(tuple[int, int, int]):
    """A `Position` that knows which cluster it is from. It compares and prints like a plain tuple.

        saved = next(client.events(actor=Account)).position.text
        later_events = client.events(actor=Account, after=ClusterPosition.parse(saved))

    Save the position's `text`, which includes the cluster's id. A restored cluster reuses position
    numbers, so the numbers alone could point to a different event.
    """

    __slots__ = ()
    cluster_id: ClassVar[bytes] = b""

    @property
    def text(self) -> str:
        """A string that you can save and pass to `parse`."""
        return f"{self.cluster_id.hex()}:{self[0]}.{self[1]}.{self[2]}"

    @staticmethod
    def parse(text: str) -> ClusterPosition:
        """Rebuild a position from its `text` string. Raises ValueError if it is invalid."""
        match = _TEXT.fullmatch(text.strip())
        if match is None or max(int(match[3]), int(match[4])) > END_OF_INDEX:
            raise ValueError(f"{text!r} is not the `text` of a position")
        index, ordinal, number = map(int, match.groups()[1:])
        return position_in(bytes.fromhex(match[1]), (index, ordinal, number))

    def __hash__(self) -> int:
        # A tuple caches its hash, and C leaves that cache at 0 in the positions that it allocates.
        # So hash a fresh tuple.
        return hash((*self,))

    def __reduce__(self) -> tuple[object, ...]:
        return ClusterPosition.parse, (self.text,)


def check_position(after: object) -> None:
    """Refuse a saved `text` that was passed in place of its position."""
    if isinstance(after, str):
        raise TypeError("`after` is a position, not its text: pass ClusterPosition.parse(text)")


@lru_cache(64)
def position_class(cluster_id: bytes) -> type[ClusterPosition]:
    """Return the subclass for one cluster's positions, which then need no more memory than
    tuples."""
    body = {"__slots__": (), "__module__": __name__, "cluster_id": cluster_id}
    return type(ClusterPosition.__name__, (ClusterPosition,), body)


def position_in(cluster_id: bytes, position: Position) -> ClusterPosition:
    """Return `position` as a position in the log of the cluster `cluster_id`."""
    return position_class(cluster_id)(position)
