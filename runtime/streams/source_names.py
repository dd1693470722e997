"""Finds out under which name the cluster tracks the progress of an importer's source, and registers
the source if it is new.

The name must follow the content, so that the same messages are not applied twice from another
place. recognition.py decides which known source this is. This file gathers the evidence. For a
file, that is a hash of all messages that were consumed. The old messages of a stream expire, so
there it is the first message, and the last one that was consumed.

A `Progress` is the cluster's record of a known source: how many messages it has consumed (`taken`),
and the position and the checksum of the last. Its `origin` says where the source was read and how
it began, and is unset for a source that an older release has begun. The *own* source is the known
one that was last read at this location.
"""

from zlib import crc32

from attrs import evolve, frozen

from ...actors.machine_state.streams import Origin
from ...actors.machine_state.streams import Source as Progress
from ...actors.system_messages.system_requests import (
    BeginSource,
    FindSources,
    FoundSources,
    ReadSource,
    ResumeSource,
)
from ..client.service_client import ServiceClient
from ..errors import OperatorError
from .line_source import LineSource
from .recognition import Comparison, Intent, Likeness, choose, own_source
from .records import POST_START
from .stream import Message, OtherContent, Source, TooShort, short_name


@frozen
class SourceNames:
    """Finds the cluster's name for one source. The source must be open, and the methods move its
    position."""

    cluster: ServiceClient
    source: Source
    intent: Intent
    once: bool
    """Whether the import stops at the source's end, instead of following it as it grows."""

    async def claim(self, given: str) -> str:
        """Return the source's name in the cluster, which the operator may have `given`. It is empty
        while a new source has no message. Raises OperatorError."""
        name = given or short_name(self.source.name)
        # Start again if another importer has changed the cluster's sources meanwhile.
        while True:
            await self.source.seek("", 0)
            first = next(iter(await self.source.read(to_end=self.once)), None)
            origin = self._origin(first)
            # A stream is also looked up by name, since its first message may have expired.
            stream = "" if isinstance(self.source, LineSource) else name
            found = await self.cluster.query(
                FindSources(origin.locations[0], origin.first_checksum, stream)
            )
            if first is None:
                # There is no content to compare, so only the name or the location can tell.
                if given:
                    return given
                return "" if self.intent.is_new else own_source(found, name)
            if given:
                claimed = await self._claim_given(given, found, origin)
            else:
                claimed = await self._claim_by_content(name, found, origin, first)
            if claimed:
                return claimed

    async def check(self, name: str, progress: Progress) -> int:
        """Raise OperatorError unless the source still has what was consumed from it. Returns the
        hash of that, or 0 for a stream."""
        if not progress.taken:
            return 0
        likenesses, digests = await self._compare({name: progress}, name)
        if likenesses[name] is not Likeness.CONTINUES:
            raise OperatorError(
                f"{self.source.location} has changed: up to position {progress.position}, it is not "
                f"what was imported as {name!r}. To import all of it, give it another --name."
            )
        return digests.get(name, 0)

    def _origin(self, first: Message | None) -> Origin:
        stamp = ""
        if self.intent.is_new:
            # The stamp lets a repeated --as-new recognize the source that it has begun. A source
            # that is followed keeps growing, so it gets a constant stamp, or each restart would
            # take it for new.
            source = self.source
            stamp = source.stamp if isinstance(source, LineSource) and self.once else "new"
        position, checksum = (first.position, crc32(first.data)) if first else ("", 0)
        return Origin([short_name(self.source.location)], position, checksum, stamp=stamp)

    async def _claim_given(self, name: str, found: FoundSources, origin: Origin) -> str:
        """Begin or resume the source with the name that the operator gave. Return that name, or ""
        if another importer was faster."""
        progress = (await self.cluster.query(ReadSource(name))).source
        if not progress.taken and not progress.origin:
            return await self._begin(name, found, origin)
        # The cluster has no hash for a source without an origin, so compute one for it to adopt.
        digest = 0 if progress.origin else await self.check(name, progress)
        return await self._resume(name, progress, evolve(origin, digest=digest))

    async def _claim_by_content(
        self, name: str, found: FoundSources, origin: Origin, first: Message
    ) -> str:
        """Begin or resume the source that matches the content. Return its name, or "" if another
        importer was faster."""
        own = own_source(found, name)
        candidates = found.candidates
        if POST_START.match(first.data) and not self.intent.resumes:
            # The cluster skips a post that it has already applied. So it does no harm if this
            # stream repeats another, and only its own source is compared.
            candidates = {own: candidates[own]} if own else {}
        likenesses, digests = await self._compare(candidates, "" if self.intent.is_new else own)
        chosen = choose(found, likenesses, own, origin, self.intent)
        if not chosen:
            return await self._begin(name, found, origin)
        origin = evolve(origin, digest=digests.get(chosen, 0))
        return await self._resume(chosen, candidates[chosen], origin)

    async def _begin(self, name: str, found: FoundSources, origin: Origin) -> str:
        return (await self.cluster.ask_or_end(BeginSource(name, origin, found.sources_begun))).name

    async def _resume(self, name: str, progress: Progress, origin: Origin) -> str:
        done = await self.cluster.ask_or_end(ResumeSource(name, progress.position, origin))
        return name if done.changed else ""

    async def _compare(
        self, candidates: dict[str, Progress], own: str
    ) -> tuple[dict[str, Likeness], dict[str, int]]:
        """Return the source's likeness to each candidate and, for a file, the hashes of
        `Comparison.digests`."""
        await self.source.seek("", 0)
        if isinstance(self.source, LineSource):
            comparison = Comparison(candidates)
            while not comparison.is_complete and (messages := await self.source.read(to_end=True)):
                for message in messages:
                    comparison.add(message.position, crc32(message.data))
            return comparison.likenesses, comparison.digests
        first = next(iter(await self.source.read(to_end=False)), None)
        likenesses = dict.fromkeys(candidates, Likeness.OTHER)
        for name, progress in candidates.items():
            if await self._continues(name, progress, first, is_own=name == own):
                likenesses[name] = Likeness.CONTINUES
        return likenesses, {}

    async def _continues(
        self, name: str, progress: Progress, first: Message | None, *, is_own: bool
    ) -> bool:
        """Whether this stream may be the known source `name`. If the messages that would show it
        have expired, the location and the name decide.

        The evidence, in order: a different first message at the same position rules the source out.
        Then the last consumed message decides, if the stream still has it. Otherwise the same first
        message is enough, and so is the same location (`is_own`) or, if that last message has
        expired, the same name.
        """
        origin, has_same_start = progress.origin, False
        if origin and first and first.position == origin.first_position:
            has_same_start = crc32(first.data) == origin.first_checksum
            if not has_same_start:
                return False
        if not progress.taken:
            return has_same_start
        # Only the positions of Redis have a dash, so a mismatch shows another kind of stream.
        if first and ("-" in first.position) != ("-" in progress.position):
            return False
        try:
            last = await self.source.seek(progress.position, 0)
        except OtherContent:
            return False
        # The stream has lost its newest messages, which its exporter may write again.
        except TooShort:
            return has_same_start or is_own
        if last is None:
            # The cluster makes a name unique with a suffix in parentheses, which does not count.
            has_same_name = name.partition(" (")[0] == self.source.name
            return is_own or has_same_start or has_same_name
        return crc32(last) == progress.checksum
