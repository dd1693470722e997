"""Makes each message of a source one command, exactly once, in order.

The cluster keeps the position of the last message that it has taken, and takes only the one behind it
(actors/machine/imports.py). So importer, source and leader may die at any time, and several importers
may run. Nothing is acknowledged to the source, and nothing is removed from it.

A source that has lost its end is waited for. If it then has another message at the last position, or
has let messages expire that were not taken, the importer ends with the reason.
"""

import asyncio
from zlib import crc32

from attrs import define, field

from ...actors.machine_state.streams import Source as SourceState
from ...actors.protocol.system_requests import ImportMessage, ReadSource
from ..client.service_client import Outage, Poll, ServiceClient
from ..errors import OperatorError
from .records import MessageReader
from .stream import Message, Source, keep_open


@define(eq=False)
class Importer:
    """One import."""

    cluster: ServiceClient
    source: Source
    read: MessageReader
    name: str
    """Under which the cluster keeps the position."""
    accept_gap: bool = False
    once: bool = False
    """End when all messages are taken."""
    taken: int = field(default=0, init=False)
    set_aside: int = field(default=0, init=False)
    _has_checked_app: bool = field(default=False, init=False)
    _state: SourceState = field(factory=SourceState, init=False)

    async def run(self) -> None:
        """Import, until the task is cancelled. Raises OperatorError."""
        outage = self.cluster.outage_of(self.source.place)
        await keep_open(self.source, outage, lambda: self._import(outage), writing=False)

    async def _import(self, outage: Outage) -> None:
        self._state = (await self.cluster.query(ReadSource(self.name))).source
        await self._seek()
        poll = Poll()
        while True:
            messages = await self.source.read(to_end=self.once)
            outage.end()
            if messages:
                await self._check_gap(messages[0].position)
                await self._take(messages)
            elif self.once:
                return
            await poll.wait(found_work=bool(messages))

    async def _seek(self) -> None:
        last = await self.source.seek(self._state.position)
        if last is not None and crc32(last) != self._state.checksum:
            raise OperatorError(
                f"{self.source.place} is not the stream that was imported as {self.name!r}: it has "
                f"another message at position {self._state.position}. To import all of it, give it "
                "another --name."
            )

    async def _check_gap(self, before: str) -> None:
        after = self._state.position
        if after and await self.source.has_lost(after, before, self._state.taken):
            said = f"Messages of {self.source.place} between {after} and {before} have expired"
            if not self.accept_gap:
                raise OperatorError(f"{said}, and were not imported. --accept-gap goes on.")
            self.cluster.report("warning", f"{said}: going on without them.")

    async def _check_app(self) -> None:
        """With other classes than the cluster's, good messages would be set aside."""
        theirs = (await self.cluster.query(ReadSource(self.name))).schema_checksum
        if theirs != crc32(self.read.app.schema_json()):
            raise OperatorError(
                f"App {self.read.app.name!r} has other classes here than the build that is in force: "
                "start the importer with the cluster's code. No message is lost."
            )
        self._has_checked_app = True

    async def _take(self, messages: list[Message]) -> None:
        before, requests = self._state, list[ImportMessage]()
        previous = before.position
        for position, data in messages:
            content = self.read(data)
            requests.append(ImportMessage(self.name, previous, position, crc32(data), *content))
            previous = position
        has_commands = any(request.command for request in requests)
        if (has_commands and not self._has_checked_app) or any(one.unreadable for one in requests):
            await self._check_app()
        replies = await asyncio.gather(*map(self.cluster.ask_or_end, requests))
        self.taken += sum(reply.changed for reply in replies)
        self._state = (await self.cluster.query(ReadSource(self.name))).source
        if (repeated := self._state.repeated - before.repeated) > 0:
            self.cluster.report(
                "warning", f"{repeated} posts had come before, and are passed over."
            )
        count = self._state.set_aside - before.set_aside
        if count > 0:
            self.set_aside += count
            letters = self._state.dead_letters[-count:]
            if count > len(letters):
                self.cluster.report(
                    "warning", f"{count - len(letters)} messages are set aside, and:"
                )
            for letter in letters:
                said = f"Message {letter.position} is set aside: {letter.reason}"
                self.cluster.report("warning", said)
        if self._state.taken < before.taken:
            raise OperatorError(
                f"The cluster was told to forget {self.name!r}, so the import ends."
            )
        if self._state.position != previous:  # Another importer is ahead, or a session has ended.
            await self._seek()
