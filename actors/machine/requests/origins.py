"""Remembers where each source came from and what it held, so that tools can recognize it.

A *source* is a stream or a file that is being imported, and its *origin* records its locations and
checksums of its messages. The tools compare and decide (runtime/streams/recognition.py). This only
finds the candidates, and makes sure that two tools which have seen the same list do not both begin
a new source.
"""

from itertools import count

from attrs import define, evolve
from msgspec import UNSET

from ...app import App
from ...errors import Rejected
from ...limits import KNOWN_SOURCES_MAX, LOCATIONS_MAX, SOURCES_MAX, STREAM_NAME_BYTES_MAX
from ...machine_state.state import State
from ...machine_state.streams import Origin, Source
from ...system_messages.system_requests import (
    BeginSource,
    Begun,
    Done,
    FindSources,
    FoundSources,
    ResumeSource,
)
from ..execution import Executor
from .imports import check_name


@define(eq=False)
class Origins:
    """Finds, begins and resumes sources. An instance lives for one request."""

    app: App
    state: State
    executor: Executor

    def find(self, request: FindSources) -> FoundSources:
        """Return the sources that may be the one which a tool is about to read.

        A source is a candidate if it has no origin to compare, has the same first message, was the
        last to be read at this location, or is named after the stream, with or without a number.
        """
        streams = self.state.streams
        read_at_location = [
            (source.origin.claimed_index, name)
            for name, source in streams.sources.items()
            if source.origin and request.location in source.origin.locations
        ]
        _, latest = max(read_at_location, default=(0, ""))
        candidates = {
            name: evolve(source, dead_letters=[])
            for name, source in streams.sources.items()
            if source.origin is UNSET
            or source.origin.first_checksum == request.first_checksum
            or name == latest
            or name.partition(" (")[0] == request.stream
        }
        return FoundSources(candidates, latest, streams.sources_begun)

    def begin(self, request: BeginSource) -> Begun:
        """Add a source, under the first name that is free. The reply has no name if another source
        was begun since the tool has looked, and the tool must then look again."""
        streams = self.state.streams
        check_name(request.name)
        if request.sources_begun != streams.sources_begun:
            return Begun("")
        if len(streams.sources) >= KNOWN_SOURCES_MAX:
            raise Rejected(f"there are {KNOWN_SOURCES_MAX} sources: forget one that has ended")
        if len(streams.sources) >= SOURCES_MAX:
            self._trim_dead_letters()
        names = (_numbered(request.name, number) for number in count(1))
        name = next(candidate for candidate in names if candidate not in streams.sources)
        streams.sources[name] = Source(origin=self._claimed(request.origin))
        return Begun(name)

    def resume(self, request: ResumeSource) -> Done:
        """Record where a source is read from now. A source without an origin adopts the
        request's."""
        source = self.state.streams.sources.get(request.name)
        if source is None:
            return Done(False)
        origin = self._claimed(request.origin)
        if source.origin and source.taken:
            # Keep what is known of the consumed messages, and put the new location first.
            locations = [*dict.fromkeys([*origin.locations, *source.origin.locations])]
            origin = evolve(
                source.origin,
                locations=locations[:LOCATIONS_MAX],
                claimed_index=origin.claimed_index,
            )
        elif source.position != request.position:
            # The request's origin has a digest of the messages up to another position.
            return Done(False)
        # The count and the digest at the first resumption identify a copy of the source from
        # before it grew.
        if not origin.early_taken:
            origin.early_taken, origin.early_digest = source.taken, origin.digest
        source.origin = origin
        return Done(True)

    def _claimed(self, origin: Origin) -> Origin:
        """Check an origin that a tool has sent, and return it with the current log index, which
        shows later which source was last read at a location."""
        if len(origin.locations) != 1:
            raise Rejected("a source is read from one location")
        # All texts have the length limit of a name, but the stamp may be empty.
        for text in (*origin.locations, origin.first_position, origin.stamp or "none"):
            check_name(text)
        return evolve(origin, claimed_index=self.state.index)

    def _trim_dead_letters(self) -> None:
        """Drop the dead letters (the records of failed messages) that the state need not keep,
        since those of thousands of sources would take too much room. Each source keeps its newest,
        and any that its importer has yet to store in a file."""
        streams = self.state.streams
        for name, source in streams.sources.items():
            tracking = streams.tracking_of(name)
            unstored = source.set_aside - tracking.stored if tracking else 0
            del source.dead_letters[: -max(1, unstored)]


def _numbered(name: str, number: int) -> str:
    """Return `name` for 1, `name (2)` for 2, and so on, with the name cut to fit the limit."""
    suffix = f" ({number})" if number > 1 else ""
    return name.encode()[: STREAM_NAME_BYTES_MAX - len(suffix)].decode(errors="ignore") + suffix
