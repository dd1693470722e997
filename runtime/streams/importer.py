"""Applies each message of a *source*, a stream or a file, as one command, exactly once and in
order.

The cluster stores the position of the last message that it has consumed, or *taken*, and accepts
only the one after it (actors/machine/requests/imports.py). So importer, source and leader may die
at any time, and several importers may run. Nothing is acknowledged to the source, and nothing is
removed from it. While the cluster works on one batch, the importer reads the next. Messages that
fail become *dead letters*, which dead_letters.py stores. source_names.py finds out which of the
cluster's sources this one is.

If a source has lost its newest messages, which were already consumed, the importer waits until it
has them again. If it then has a different message at the last position, the importer exits with the
reason. If it has lost messages that were not consumed yet, a *gap*, the importer consumes
everything before them and then exits.

A *position* is a string that names a message within its source; the empty one comes before all
messages. Each request names the position before its own, by which the cluster recognizes the next
message. A dead letter is *unstored* while the cluster has recorded it, and the file of dead letters
does not have it yet. A *post* is a message that holds a command from another cluster.

On each connection to the source, `_import` finds the source's name (`_claim`), and moves the source
to the cluster's position (`_resume`). It then alternates between `_read`, which makes a request of
each message, and `_take`, which sends the requests.
"""

import asyncio
from collections.abc import Callable
from zlib import crc32

from attrs import Factory, define, field

from ...actors.limits import DEAD_LETTERS_MAX
from ...actors.machine_state.streams import RETRY_MARK
from ...actors.machine_state.streams import Source as SourceProgress
from ...actors.protocol.error_texts import explained_dead_letter
from ...actors.system_messages.system_requests import ImportMessage, ReadSource, SourceState
from ..client.service_client import Outage, Poll, ServiceClient
from ..errors import OperatorError
from . import dead_letters
from .dead_letter_file import DeadLetterFile
from .recognition import Intent
from .records import MessageReader
from .source_names import SourceNames
from .stream import BATCH_MAX, Message, Notifies, Source, keep_open, numbers_of

SEND_S = 0.0005
"""A pause that lets one batch be sent, before reading the next batch keeps the event loop busy."""
MESSAGES_PER_TURN = 500
"""How many messages the importer converts before it yields to the event loop, so that the previous
batch keeps the cluster busy meanwhile."""
WAIT_S = 1.0
"""How often an idle source is read anyway, which shows whether it has lost messages."""


@define(eq=False)
class Importer:
    """One import."""

    cluster: ServiceClient
    source: Source
    read: MessageReader
    """The function that turns the bytes of a message into a command or a post."""
    name: str = ""
    """The name under which the cluster stores the position. If none is given, it is looked up."""
    accept_gap: bool = False
    """Whether to continue with a warning if messages have expired before they were imported."""
    once: bool = False
    """Exit when all messages are imported."""
    dead_letter_file: DeadLetterFile | None = None
    """The file that stores dead letters. Without a file, they are only reported."""
    intent: Intent = field(factory=Intent)
    """Whether the operator has said that the source is new, or that it continues a known one."""
    advance: Callable[[int], None] | None = None
    """A function that is told how many messages of the source have been consumed."""
    taken: int = field(default=0, init=False)
    """How many messages this importer has had the cluster consume."""
    set_aside: int = field(default=0, init=False)
    """How many messages have become dead letters while this importer ran."""
    skipped: int = field(default=0, init=False)
    """How many of the consumed messages the format function has left out."""
    _is_named: bool = field(
        default=Factory(lambda self: bool(self.name), takes_self=True), init=False
    )
    """Whether the operator has given the name, as opposed to its being looked up."""
    _is_claimed: bool = field(default=False, init=False)
    """Whether the cluster has registered this source under `name`."""
    _has_checked_app: bool = field(default=False, init=False)
    _state: SourceState = field(factory=lambda: SourceState(SourceProgress(), 0), init=False)
    """The cluster's record of this source, as it was last read."""
    _window: int = field(default=BATCH_MAX, init=False)
    """How many messages to send at once."""
    _warning: str = field(default="", init=False)
    """The last warning about the source's retention, which a new connection does not repeat."""
    _lost_end: str = field(default="", init=False)
    """The source's `lost_end` at the last check, so that each such gap is handled once."""

    @property
    def pending_dead_letters(self) -> int:
        """How many of the source's dead letters wait for a retry, including those from earlier
        runs."""
        tracking = self._state.tracking
        return self._state.source.set_aside - tracking.retried if tracking else 0

    async def run(self) -> None:
        """Import, until the task is cancelled. Raises OperatorError."""
        outage = self.cluster.outage_of(self.source.location)
        await keep_open(self.source, outage, lambda: self._import(outage), writing=False)

    async def _import(self, outage: Outage) -> None:
        """Import over one connection to the source.

        Each round sends one batch, up to any gap, and reads the next batch meanwhile. `position` is
        where the cluster should be once it has taken what was sent. If the cluster is elsewhere,
        the batch that was read ahead is dropped, and reading resumes at the cluster's position.
        """
        warning = await self.source.check_retention(accept_gap=self.accept_gap)
        if warning and warning != self._warning:
            self.cluster.report("warning", warning)
        self._warning = warning
        if not await self._claim(outage):
            return
        self._state = await self.cluster.query(ReadSource(self.name))
        poll = Poll()
        position = await self._resume()
        messages, requests = await self._read(position)
        while True:
            outage.end()
            if not messages:
                self._check_end(position)
                if self.once:
                    self._report_if_done_before()
                    return
                if isinstance(self.source, Notifies):
                    await self.source.wait(WAIT_S)
                messages, requests = await self._read(position)
                await poll.wait(found_work=bool(messages))
                continue
            await poll.wait(found_work=True)
            is_at_start = not position
            if is_at_start and requests[0].post is not None:
                self._check_first_post(messages[0])
            count = self._before_gap(messages, position)
            taking = asyncio.create_task(self._take(messages[:count], requests[:count]))
            first_after_gap = messages[count] if count < len(messages) else None
            if count:
                position = messages[count - 1].position
            try:
                await asyncio.sleep(SEND_S)
                messages, requests = await self._read(messages[-1].position)
            except asyncio.CancelledError:
                taking.cancel()
                raise
            finally:
                await taking
            if self._state.source.position != position or self._has_unstored():
                # The cluster is not where this batch ended, as when another importer is ahead.
                position = await self._resume()
                messages, requests = await self._read(position)
            elif first_after_gap is not None:
                problem = self._describe_gap(position, first_after_gap.position)
                raise OperatorError(
                    f"{problem}, and were not imported. To continue without them, add --accept-gap."
                )

    async def _claim(self, outage: Outage) -> bool:
        """Find the source's name, waiting until the source has a message. Return False if it has
        none and `once` is set."""
        poll = Poll()
        while not self._is_claimed:
            name = await self._names().claim(self.name)
            outage.end()
            if name:
                self.name, self._is_claimed = name, True
            elif self.once:
                return False
            elif isinstance(self.source, Notifies):
                await self.source.wait(WAIT_S)
            await poll.wait(found_work=self._is_claimed)
        return True

    def _report_if_done_before(self) -> None:
        """Tell the operator if this run had nothing to do, because an earlier one did it all."""
        if self._state.source.taken and not self.taken:
            needs_new_name = self.intent.is_new or self._is_named
            remedy = "give it a new --name" if needs_new_name else "pass --as-new"
            done = f"All of it was imported before, as {self.name!r}."
            self.cluster.report("info", f"{done} To apply it again, {remedy}.")

    async def _read(self, previous: str) -> tuple[list[Message], list[ImportMessage]]:
        """Read the next messages, and make the request for each. `previous` is the position before
        the first of them."""
        messages = await self.source.read(to_end=self.once)
        requests: list[ImportMessage] = []
        for start in range(0, len(messages), MESSAGES_PER_TURN):
            if requests:
                previous = requests[-1].position
                await asyncio.sleep(0)
            requests += self._requests(messages[start : start + MESSAGES_PER_TURN], previous)
        return messages, requests

    def _requests(self, messages: list[Message], previous: str) -> list[ImportMessage]:
        name, read = self.name, self.read
        is_tracked = self.dead_letter_file is not None
        bytes_max = self.cluster.message_bytes_max
        requests: list[ImportMessage] = []
        for message in messages:
            position, data = message.position, message.data
            # Try the fast reader first. It returns None for all but simple commands.
            command, post, sender, unreadable = read.plain(data, bytes_max), None, "", ""
            if command is None:
                command, post, sender, unreadable = read(data, bytes_max)
            requests.append(
                ImportMessage(
                    name,
                    previous,
                    position,
                    crc32(data),
                    command,
                    post,
                    sender,
                    unreadable,
                    is_tracked,
                    message.ordinal,
                )
            )
            previous = position
        return requests

    async def _resume(self) -> str:
        """Store the dead letters that a crash has left unstored, and move the source to the
        cluster's position. Returns that position."""
        await self._seek()
        if self.dead_letter_file is not None and (pending := dead_letters.unstored(self._state)):
            # Read their messages from the source again. A letter with RETRY_MARK comes from a
            # failed retry, so its message is in the file of dead letters instead.
            wanted = [
                letter.position
                for _, letter in pending
                if not letter.position.startswith(RETRY_MARK)
            ]
            messages = await self._fetch(wanted)
            self._state = await dead_letters.store(
                self.cluster, self.dead_letter_file, self.name, messages
            )
            await self._seek()
        return self._state.source.position

    async def _seek(self) -> None:
        """Check that the source still has what was consumed from it, and move it past that."""
        progress, tracking = self._state.source, self._state.tracking
        # The number of the last consumed message in the source, counting those lost in gaps.
        ordinal = progress.taken + (tracking.skipped if tracking else 0)
        await self._names().check(self.name, progress)
        await self.source.seek(progress.position, ordinal)

    def _names(self) -> SourceNames:
        return SourceNames(self.cluster, self.source, self.intent, self.once)

    async def _fetch(self, positions: list[str]) -> dict[str, bytes | None]:
        """Read the messages at these positions, which are ascending and close to each other. A
        message that the source has lost is None."""
        data: dict[str, bytes | None] = dict.fromkeys(positions)
        if positions:
            reached = positions[0]
            data[reached] = await self.source.seek(reached, 0)
            while numbers_of(reached) < numbers_of(positions[-1]):
                if not (messages := await self.source.read(to_end=True)):
                    break
                data |= {
                    message.position: message.data
                    for message in messages
                    if message.position in data
                }
                reached = messages[-1].position
        return data

    def _has_unstored(self) -> bool:
        return self.dead_letter_file is not None and bool(dead_letters.unstored(self._state))

    # Gaps

    def _before_gap(self, messages: list[Message], previous: str) -> int:
        """Return how many messages may be taken: all of them, or only those before an unaccepted
        gap."""
        gaps = [at for at, message in enumerate(messages) if message.follows_gap]
        if not gaps:
            return len(messages)
        first_gap, last_gap = gaps[0], gaps[-1]
        if not self.accept_gap:
            return first_gap
        after = messages[first_gap - 1].position if first_gap else previous
        problem = self._describe_gap(after, messages[last_gap].position)
        self.cluster.report("warning", f"{problem}: continuing without them.")
        return len(messages)

    def _check_end(self, position: str) -> None:
        """Handle a gap at the source's end, where no later message can reveal it."""
        end = self.source.lost_end
        if end and end != self._lost_end:
            problem = (
                f"Messages of {self.source.location} after {position}, up to {end}, have expired"
            )
            self._pass_gap(problem)
        self._lost_end = end

    def _check_first_post(self, first: Message) -> None:
        """Notice if the first posts of the stream have expired.

        An ordinary import may begin anywhere in its stream. But this cluster must get every *post*,
        a command from another cluster, even if it was restored to a time before the first one.
        """
        ordinal = first.ordinal or numbers_of(first.position)[0]
        if ordinal > 1:
            self._pass_gap(f"The first {ordinal - 1} posts of {self.source.location} have expired")

    def _pass_gap(self, problem: str) -> None:
        if not self.accept_gap:
            raise OperatorError(
                f"{problem}, and were not imported. To continue without them, add --accept-gap."
            )
        self.cluster.report("warning", f"{problem}: continuing without them.")

    def _describe_gap(self, after: str, before: str) -> str:
        return f"Messages of {self.source.location} between {after} and {before} have expired"

    # Taking

    async def _take(self, messages: list[Message], requests: list[ImportMessage]) -> None:
        """Send the requests until all are taken, or until another importer has moved the cluster to
        a position outside of them.

        The requests go out in *windows*. After each window, this stores the new dead letters, and
        continues from the position that the cluster reports. It also returns if a dead letter stays
        unstored because its message is not among these: `_resume` then fetches that message.
        """
        # Compare this app with the cluster's before the first command. Do so again whenever a
        # message is unreadable, since the cause may be that the cluster has newer code by now.
        if any(
            request.unreadable or (request.command and not self._has_checked_app)
            for request in requests
        ):
            await dead_letters.check_app(self.cluster, self.read, self.name)
            self._has_checked_app = True
        data_by_position = {message.position: message.data for message in messages}
        # For each position that the cluster may report, the request to continue with.
        start_after = {request.previous: start for start, request in enumerate(requests)}
        start = 0 if requests else None
        while start is not None:
            state_before, file = self._state, self.dead_letter_file
            # The cluster remembers only its last DEAD_LETTERS_MAX dead letters. Unless it waits for
            # them to be stored, send no more than that at once, so that each can be reported.
            window = (
                self._window if file is not None and state_before.can_track else DEAD_LETTERS_MAX
            )
            sent = requests[start : start + window]
            replies = await self.cluster.ask_all(sent)
            taken = sum(reply.changed for reply in replies)
            self.taken += taken
            if self.read.parse is not None:
                # The user's format function may have left messages out.
                for request, reply in zip(sent, replies, strict=False):
                    if reply.changed and _is_empty(request):
                        self.skipped += 1
            if file is None:
                self._state = await self.cluster.query(ReadSource(self.name))
            else:
                self._state = await dead_letters.store(
                    self.cluster, file, self.name, data_by_position
                )
            failed = self._report(state_before.source, self._state.source)
            if self.advance is not None:
                self.advance(self._state.source.taken)
            self._window = dead_letters.next_window(taken, failed)
            if self._has_unstored():
                return
            start = start_after.get(self._state.source.position)

    def _report(self, before: SourceProgress, after: SourceProgress) -> int:
        """Report duplicates and new dead letters, and return the number of new dead letters."""
        if after.taken < before.taken:
            raise OperatorError(
                f"The cluster was told to forget {self.name!r}, so the import ends."
            )
        if (repeated := after.repeated - before.repeated) > 0:
            self.cluster.report("warning", f"{repeated} posts are duplicates, and are skipped.")
        count = after.set_aside - before.set_aside
        if count <= 0:
            return 0
        for letter in after.dead_letters[-count:]:
            # A letter from a failed retry was not caused by this import.
            if not letter.position.startswith(RETRY_MARK):
                self.set_aside += 1
                reason = explained_dead_letter(letter.reason)
                warning = f"Message {letter.position} is dead-lettered: {reason}"
                self.cluster.report("warning", warning)
        return count


def _is_empty(request: ImportMessage) -> bool:
    return request.command is None and request.post is None and not request.unreadable
