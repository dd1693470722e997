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
        """The sources that may be the one which a tool is about to read."""
        streams = self.state.streams
        here = [
            (source.origin.claimed_index, name)
            for name, source in streams.sources.items()
            if source.origin and request.location in source.origin.locations
        ]
        _, latest = max(here, default=(0, ""))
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
        """Add a source, under the first name that is free."""
        streams = self.state.streams
        check_name(request.name)
        if request.sources_begun != streams.sources_begun:
            return Begun("")
        if len(streams.sources) >= KNOWN_SOURCES_MAX:
            raise Rejected(f"there are {KNOWN_SOURCES_MAX} sources: forget one that has ended")
        if len(streams.sources) >= SOURCES_MAX:
            self._trim_dead_letters()
        names = (_numbered(request.name, number) for number in count(1))
        name = next(each for each in names if each not in streams.sources)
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
            locations = [*dict.fromkeys([*origin.locations, *source.origin.locations])]
            origin = evolve(
                source.origin,
                locations=locations[:LOCATIONS_MAX],
                claimed_index=origin.claimed_index,
            )
        elif source.position != request.position:  # The digest is that of another position.
            return Done(False)
        if not origin.early_taken:
            origin.early_taken, origin.early_digest = source.taken, origin.digest
        source.origin = origin
        return Done(True)

    def _claimed(self, origin: Origin) -> Origin:
        """Check an origin that a tool has sent, and return it with the current log index, which
        shows later which source was last read at a location."""
        if len(origin.locations) != 1:
            raise Rejected("a source is read from one location")
        for text in (*origin.locations, origin.first_position, origin.stamp or "none"):
            check_name(text)
        return evolve(origin, claimed_index=self.state.index)

    def _trim_dead_letters(self) -> None:
        """Drop the dead letters that a file has too, except each source's newest. Thousands of
        sources could not each keep their reasons."""
        streams = self.state.streams
        for name, source in streams.sources.items():
            tracking = streams.tracking_of(name)
            unstored = source.set_aside - tracking.stored if tracking else 0
            del source.dead_letters[: -max(1, unstored)]


def _numbered(name: str, number: int) -> str:
    suffix = f" ({number})" if number > 1 else ""
    return name.encode()[: STREAM_NAME_BYTES_MAX - len(suffix)].decode(errors="ignore") + suffix
