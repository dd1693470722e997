"""What the running live query has read, for requests/tracked_queries.py and live_queries.c.

A *live query* is one that a page keeps up to date. A web server runs it again only when something
that it has read changes. A *read* is of one actor, of all actors of a type, or of a range of an
index.

This is not replicated state. The log must not refer to its executor: that would be a reference
cycle, and a machine that is replaced would be freed only by a garbage collection.
"""

from collections.abc import Collection
from functools import cache
from typing import Any
from zlib import crc32

from attrs import define, field

from ... import _native
from ...clock.read_time import read_time_of
from ...codec.integers import encode_64_bits
from ...codec.message_codec import record_codec
from ...context import Context
from ...indexes.tracked_lookups import ReadRange, Reads
from ...protocol.rejection import without_details
from ...system_messages.web_requests import IndexRange, Outcome, Tracked, TrackQuery
from .change_log import OBSERVED_MAX, ChangeLog

READS_MAX = 2_048
"""The most actors and ranges that are reported one by one, since the web server keeps each of them
in memory. A query that reads more depends on their whole types."""


@define
class ContextReads:
    """What the running live query has asked of its context."""

    time_ns: bool = False
    caller: bool = False


@define(eq=False)
class ReadLog:
    """The reads of one executor, and what is needed to report them."""

    reads: Reads
    change_log: ChangeLog
    indexes: dict[int, dict[str, _native.Index]]
    actor_types: Collection[int]
    _numbers: dict[_native.Index, int] = field(factory=dict[_native.Index, int], init=False)
    """The numbers of the indexes that the change log already follows."""

    def types(self) -> set[int]:
        """Return the types of all that was read."""
        # Each read of an actor or of a range begins with the id of its actor type.
        return {read[0] for read in (*self.reads.actors, *self.reads.ranges)}

    def whole_types(self) -> list[int]:
        """Return the types of which any actor may affect the answer."""
        reads = self.reads
        # The set stops growing at OBSERVED_MAX, so reads may be missing. It has one item less if
        # the actor of the app's plain functions, which has no state, has been taken out since.
        if len(reads.actors) >= OBSERVED_MAX - 1:
            return [*self.actor_types]
        if len(reads.actors) + len(reads.ranges) > READS_MAX:
            return [*self.types()]
        return [id for id, key in reads.actors if key is None]

    def follow(self, read: ReadRange) -> IndexRange:
        """Have the changes of a range's index recorded from now on."""
        actor_type, name, start, end = read
        index = self.indexes[actor_type][name]
        if index not in self._numbers:
            self._numbers[index] = self.change_log.follow(actor_type, name, index)
        return self._numbers[index], start, end

    def describe(self, context: Context) -> dict[str, Any]:
        """Describe this log as a `struct live_calls`."""
        noting_class, has_read = noting_reads(type(context))
        return {
            "reads": self.reads,
            "actors": self.reads.actors,
            "ranges": self.reads.ranges,
            "reads_max": READS_MAX,
            "noting_class": noting_class,
            "has_read": has_read,
            "whole_types": self.whole_types,
            "follow": self.follow,
            "crc32": crc32,
            "without_details": without_details,
            "encode": encode_64_bits,
            "request_codec": record_codec(TrackQuery),
            "report_codec": record_codec(Tracked),
            "outcome": Outcome,
        }


@cache
def noting_reads(cls: type[Context]) -> tuple[Any, ContextReads]:
    """Make a subclass of the context that notes each read of the time and the caller. The context
    has this class only while a live query runs, so commands do not pay for the notes.

    Returns the subclass, and the object that receives the notes. They are not kept in the class,
    since each write to a class empties the interpreter's caches for it.
    """
    has_read = ContextReads()

    def noting(name: str) -> property:
        descriptor = getattr(cls, name)

        def read(context: Context) -> object:
            setattr(has_read, name, True)
            value = descriptor.__get__(context)  # `cls` may note it too, even if it is hidden.
            if name == "time_ns":  # live_queries.c replaces the class that would check this.
                read_time_of(context).check()
            return value

        return property(read)

    members = {"__slots__": (), "time_ns": noting("time_ns"), "caller": noting("caller")}
    return type(cls.__name__, (cls,), members), has_read
