"""One member's socket: it feeds the bytes to a `Conversation`, and carries the resulting commands
to the cluster.

A *member* is a counterparty that logs on to this acceptor, and its *session* is the actor in the
cluster that keeps its sequence numbers. Each message from the member becomes a command for that
actor. Each message to the member is an event of that actor, which process.py passes to `write`.

One batch of commands is in flight at a time, while the next is being read. A member that sends too
fast is served more slowly, and one that does not read is disconnected, so neither delays the
others. While the cluster is slow, batches shrink, since other members wait behind them.

A heartbeat needs a sequence number too, so the acceptor *prompts* the session to send one. Prompts
go through a client of their own. So a member still gets heartbeats, and does not hang up, while its
messages wait in the cluster, for example behind a backlog of timers.

To keep latency low, a single message does not wait for another turn of the event loop. Its command
is sent in the callback that has read the message, and the answer is written in the callback that
has read the session's event.

Before its first command, a connection leaves *wills* with the cluster: commands that the cluster
runs if the acceptor stops reporting the connection. They tell the session that it has ended.

Each connection has one task, `_run`. It waits for a Logon, and then `_converse` sends batches until
the conversation is over. Closing takes three waits, each of at most LINGER_S: for the session's
last events, for the member to close its side, and for the socket to close.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Callable
from typing import Any, cast

from attrs import define, field

from ...actors.errors import Rejected
from ...actors.fix.records import FixHangUp, FixOutgoing
from ..client import Client, ClientError, MemoryFull, Overloaded, RequestFailed, Unknown
from ..client.transport.wakeup import Wakeup
from ..replica.host_address import address_text
from ..serving.token_bucket import Bucket
from .conversation import Admission, Conversation, Refused
from .members import Credentials
from .message_log import Transcript
from .message_times import MessageTimes
lazy from .process import Acceptor

LINGER_S = 2.0
"""How long each step of closing may take: waiting for the session's last events, and then for the
member to close its side. The socket is not simply closed, because that resets it if it has unread
data, which can lose the Logout."""
MESSAGE_BYTES = 512
"""The number of bytes that the rate limit counts as one message, even if they are garbage."""
BATCH_S = 0.5
"""A batch should be answered within this time."""
FIRST_BATCH, BATCH_GROWTH = 16, 4
"""The size limit of a batch is FIRST_BATCH messages, or BATCH_GROWTH times the size of the batch
before, whichever is more. It is lower while the cluster is slow (`next_batch_max`)."""
NO_ROOM = "The venue has no room for messages: log on again later"


@define(eq=False)
class Connection(asyncio.BufferedProtocol):
    """One member's connection. The object lives until the member's session has heard of its end,
    which may be after the socket has closed."""

    acceptor: Acceptor
    id: int
    conversation: Conversation = field(init=False)
    address: str = field(default="", init=False)
    task: asyncio.Task[None] = field(init=False)
    _transport: asyncio.Transport = field(init=False)
    _read_limit: Bucket = field(init=False)
    """The token bucket that limits the rate at which the socket is read."""
    _send_limit: Bucket = field(init=False)
    """The token bucket that limits the rate at which messages go to the cluster. The first bucket
    is not enough, since one read may hold hundreds of messages."""
    _batch_max: int = field(default=FIRST_BATCH, init=False)
    _times: MessageTimes = field(init=False)
    """Measures how long the member's messages take, for the metrics."""
    _transcript: Transcript | None = field(default=None, init=False)
    """Copies the connection's messages to the message log, if there is one."""
    _previous: Connection | None = field(default=None, init=False)
    """An earlier connection of this member that is still ending, if there is one."""
    _credentials: Credentials | None = field(default=None, init=False)
    _rate: int = field(default=0, init=False)
    """The member's limit, in messages per second."""
    _work: Wakeup = field(factory=Wakeup, init=False)
    """Wakes the connection's task when there may be something for it to do."""
    _output: list[bytes] = field(factory=list[bytes], init=False)
    _prompts: dict[str, asyncio.Task[None]] = field(
        factory=dict[str, asyncio.Task[None]], init=False
    )
    """The tasks that last prompted the session for a Heartbeat and for a TestRequest, by
    MsgType."""
    _opened_s: float = field(factory=time.monotonic, init=False)
    _throttled_until_s: float = field(default=0.0, init=False)
    _backlog_since_s: float | None = field(default=None, init=False)
    """Since when the member has left too much of its output unread, or None."""
    _is_paused: bool = field(default=False, init=False)
    """Whether reading from the socket is paused."""
    _has_eof: bool = field(default=False, init=False)
    _is_lost: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self.conversation = Conversation(
            self.acceptor.translator, self.id, self._admit, self._report, self._keep_alive
        )
        self._times = MessageTimes(self.acceptor.metrics)
        self._limit_to(None)

    def _limit_to(self, member_rate: int | None) -> None:
        """Set both rate limits to the member's own rate, or else to the acceptor's."""
        rate = member_rate or self.acceptor.limits.messages_per_s_max
        if rate != self._rate:
            self._rate = rate
            self._read_limit, self._send_limit = Bucket(rate, rate), Bucket(rate, rate)

    def _admit(self, comp_id: str, sub_id: str, password: str) -> Admission:
        """Check a Logon's credentials, and register this as the member's connection. Raises
        Refused."""
        self._credentials = Credentials(comp_id, sub_id, password, self._certified_names())
        admission = self._credentials.present_to(self.acceptor.members)
        self._previous = self.acceptor.by_member.get(admission.key)
        if self._previous is not None and not self._previous.conversation.is_closing:
            raise Refused(f"{admission.key} is already logged on")
        self.acceptor.admitted(self, admission.key)
        self._limit_to(admission.rate)
        return admission

    def check_admission(self) -> None:
        """Check this member again after the list of members has changed. Log it out, unless the
        same Logon would still open this session."""
        assert self._credentials is not None
        key, members = self.conversation.member, self.acceptor.members
        with contextlib.suppress(Refused):
            admission = self._credentials.present_to(members)
            if admission.key == key:
                self._limit_to(admission.rate)
                return
        reason = "The credentials have changed" if key in members else "No longer a member"
        self.close(reason, log_out=True, at_once=True)

    def _certified_names(self) -> list[str] | None:
        """Return the names in the member's TLS certificate, or None if the acceptor asks for no
        certificate."""
        if not self.acceptor.config.tls_client_authority:
            return None
        certificate: dict[str, Any] = self._transport.get_extra_info("peercert") or {}
        # The subject is a sequence of groups of (kind, name) pairs. The alternative names are such
        # pairs without groups.
        subject = (pair for group in certificate.get("subject", ()) for pair in group)
        pairs = *subject, *certificate.get("subjectAltName", ())
        return [name for kind, name in pairs if kind in ("commonName", "DNS")]

    def _report(self, counter: str, sentence: str) -> None:
        self.acceptor.counters[counter] += 1
        if sentence:
            self.acceptor.warn(f"{self.conversation.member} {sentence.rstrip('.')}.")

    # The socket. asyncio calls the public methods from here to `resume_writing`.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.address = address_text((transport.get_extra_info("peername") or ("?", 0))[:2])
        with contextlib.suppress(OSError):  # A member without heartbeats could vanish unnoticed.
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if (log := self.acceptor.message_log) is not None:
            self._transcript = Transcript(log.add, self.address)
        self.task = asyncio.create_task(self._run())
        self.acceptor.opened(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.acceptor.buffer

    def buffer_updated(self, nbytes: int) -> None:
        now_s, data = time.monotonic(), bytes(self.acceptor.buffer[:nbytes])
        count = self.conversation.feed(data, now_s, time.time())
        if self._transcript is not None:
            self._transcript.received(self.conversation.member, data)
        self._resume_task()
        self.acceptor.counters["received"] += count
        # The bytes have been read already, so take their tokens even if there are too few. Reading
        # then pauses until the bucket has made up for that.
        delay_s = self._read_limit.borrow(max(count, nbytes / MESSAGE_BYTES), now_s)
        if delay_s:
            self.acceptor.counters["throttled"] += 1
            self._throttled_until_s = now_s + delay_s
            # The extra 2 ms keep a timer that fires early from finding the pause still in force.
            asyncio.get_running_loop().call_later(delay_s + 0.002, self._control_flow)
        self._control_flow()

    def _resume_task(self) -> None:
        """Run the connection's task now, so that its commands leave within this callback."""
        client = self.acceptor.client
        # Once the conversation is over, this call may come from the task itself: a TLS transport
        # delivers its last bytes when the task closes it. A task cannot run within itself, so it is
        # only woken.
        if client is None or self.conversation.is_over:
            self._work.notify()
        else:
            client.send_at_once(self._work.notify_now)

    def _control_flow(self) -> None:
        """Pause reading while too many messages wait or the member is too fast, and resume it
        afterwards."""
        is_full = len(self.conversation.waiting) >= self.acceptor.limits.waiting_max
        must_pause = is_full or time.monotonic() < self._throttled_until_s
        if must_pause == self._is_paused or self._has_eof or self._transport.is_closing():
            return
        self._is_paused = must_pause
        if must_pause:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()

    def eof_received(self) -> bool:
        """Close the connection, but still answer the messages that have arrived."""
        self._has_eof = True
        self.close("It closed the connection")
        # True keeps the socket open for those answers. A TLS transport cannot be half closed.
        return self._transport.can_write_eof()

    def connection_lost(self, exc: Exception | None) -> None:
        self._has_eof = self._is_lost = True
        self.close("The connection was lost")

    def pause_writing(self) -> None:
        self._backlog_since_s = time.monotonic()

    def resume_writing(self) -> None:
        self._backlog_since_s = None
        self._work.notify()

    def close(self, reason: str, *, log_out: bool = False, at_once: bool = False) -> None:
        """End the connection, with the options of `Conversation.close`."""
        self.conversation.close(reason, log_out=log_out, at_once=at_once)
        self._work.notify()

    def drop(self, reason: str) -> None:
        """Close the socket now, and tell the session afterwards."""
        self.close(reason, at_once=True)
        self._transport.abort()

    # Events

    def write(self, event: FixOutgoing | FixHangUp, time_ns: int) -> None:
        """Queue an event's bytes until `flush`."""
        if data := self.conversation.write(event, time_ns, time.monotonic()):
            self._output.append(data)
        else:  # An event without bytes may have ended the conversation, or called for a command.
            self._work.notify()

    def flush(self) -> None:
        """Send all that is queued, in one write."""
        output, self._output = self._output, []
        if output and not self._transport.is_closing():
            self.acceptor.counters["sent"] += len(output)
            self._transport.write(b"".join(output))
            if self._transcript is not None:
                self._transcript.sent(self.conversation.member, output)
            if self._transport.get_write_buffer_size() > self.acceptor.limits.unread_bytes_max:
                self.drop("It does not read")

    def tick(self, now_s: float) -> None:
        """Check all deadlines."""
        conversation, limits = self.conversation, self.acceptor.limits
        if self._is_paused:  # The member seems silent only because we have stopped reading.
            conversation.heard(now_s)
            self._control_flow()
        if not conversation.member and now_s - self._opened_s > limits.logon_s:
            self.drop("It sent no Logon in time")
        if self._backlog_since_s is not None and now_s - self._backlog_since_s > limits.unread_s:
            self.drop("It does not read")
        conversation.tick(now_s)
        if conversation.has_work:
            self._work.notify()

    # The cluster

    async def _run(self) -> None:
        """Serve the connection from its first byte, and then close its socket step by step."""
        conversation = self.conversation
        try:
            await self._until(lambda: conversation.member or conversation.is_over)
            if conversation.member:
                await self._converse()
            self.acceptor.ended(self)
            # First wait for the session's last events, such as its Logout.
            await self._until(lambda: conversation.has_hung_up or self._is_lost, LINGER_S)
            conversation.has_hung_up = True
            # Then close our side, and wait for the member to close its own.
            is_open = not self._transport.is_closing()
            if conversation.member and is_open and self._transport.can_write_eof():
                with contextlib.suppress(OSError):
                    self._transport.write_eof()
                await self._until(lambda: self._has_eof, LINGER_S)
            self._transport.close()
            await self._until(lambda: self._is_lost, LINGER_S)
        finally:
            self._transport.abort()
            for prompt in self._prompts.values():
                prompt.cancel()
            if self._transcript is not None:
                self._transcript.end(conversation.member)
            self._times.close(conversation.taken)
            self.acceptor.closed(self)

    async def _until(self, condition: Callable[[], object], timeout_s: float | None = None) -> None:
        """Wait until `condition` holds, or until the timeout, which is no error."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    await self._work.wait()

    async def _converse(self) -> None:
        """Send the member's commands to its session in batches, until the conversation is over."""
        conversation = self.conversation
        try:
            # The session must hear of the end of the member's previous connection before this
            # Logon.
            if self._previous is not None:
                await self.acceptor.wait_for_end(self._previous)
                self._previous = None
            client = await self.acceptor.leave_wills(conversation)
            while not conversation.is_over:
                now_s = time.monotonic()
                # A resend waits while the member leaves its output unread.
                may_resend = self._backlog_since_s is None
                tokens = self._send_limit.available(now_s) if conversation.waiting else 0
                room = min(tokens, self._batch_max)
                batch = conversation.next_batch(may_resend=may_resend, room=room)
                if not batch:
                    await self._work.wait()
                    continue
                self._send_limit.borrow(len(conversation.in_flight), now_s)
                if self._is_paused:  # Fewer messages wait now, so reading may resume.
                    self._control_flow()
                was_logged_on = conversation.is_logged_on
                try:
                    outcomes = await ask_patiently(client, conversation.member, batch)
                    answered = conversation.settle(outcomes, time.monotonic())
                    self._times.end(answered)
                except MemoryFull:
                    self._times.end_refused(conversation.in_flight)
                    if conversation.is_closing or not was_logged_on:
                        raise
                    # To reject the messages, the session would have to store the rejects, and there
                    # is no room for that. Log out instead: the member later resends what was not
                    # taken.
                    self.close(NO_ROOM, log_out=True, at_once=True)
                self._batch_max = next_batch_max(len(batch), time.monotonic() - now_s)
                if conversation.is_logged_on and not was_logged_on:
                    self.acceptor.logged_on(self)
        except (ClientError, Rejected) as error:
            # The cluster tells the session that this connection has ended, by running the commands
            # that `leave_wills` has left with it. The member later resends what was not taken.
            self.drop(f"The cluster did not take its messages: {error}")

    def _keep_alive(self, type: str) -> None:
        """Prompt the session to send a message of this MsgType, unless such a prompt is still under
        way."""
        previous, client = self._prompts.get(type), self.acceptor.prompter
        if client is not None and (previous is None or previous.done()):
            self._prompts[type] = asyncio.create_task(self._prompt(client, type))

    async def _prompt(self, client: Client, type: str) -> None:
        command = self.acceptor.translator.session.fix_prompt(self.id, type)
        try:
            (outcome,) = await ask_patiently(client, self.conversation.member, [command])
        except ClientError as error:
            return self.drop(f"The cluster did not take a heartbeat: {error}")
        if not self.conversation.is_over:
            self.conversation.settle_own(outcome)
        self._work.notify()


async def ask_patiently(client: Client, member: str, batch: list[Any]) -> list[object]:
    """Send a batch to the member's session, and return the outcome of each command: its reply, or
    the error with which the cluster has answered it.

    This keeps trying while the cluster is overloaded or holds requests back for its timers. Any
    other ClientError is raised.
    """
    outcomes: list[object] = []
    while unanswered := batch[len(outcomes) :]:
        for outcome in await _ask_once(client, member, unanswered):
            # While the cluster holds the client back (`throttle`), a command may time out as
            # `Unknown`, because an earlier leader may have taken it. Sending it anew could run it
            # twice, so keep waiting for its outcome.
            while isinstance(outcome, Unknown) and client.session.throttle.is_active:
                outcome = await _resolve(client, outcome)
            # Neither this command nor any later one has run, so the outer loop sends them again.
            if isinstance(outcome, Overloaded):
                break
            if isinstance(outcome, ClientError) and not isinstance(outcome, RequestFailed):
                raise outcome
            outcomes.append(outcome)
    return outcomes


async def _ask_once(client: Client, member: str, batch: list[Any]) -> list[object]:
    """Send the commands, and return the reply or the error of each."""
    if len(batch) > 1:
        return [*await client.ask_many([(member, command) for command in batch])]
    try:
        return [await client.ask(member, batch[0])]
    except (Rejected, ClientError) as error:
        return [error]


async def _resolve(client: Client, unknown: Unknown) -> object:
    try:
        return await client.resolve(unknown)
    except (Rejected, ClientError) as error:
        return error


def next_batch_max(count: int, took_s: float) -> int:
    """Return how many messages the next batch may have, after a batch of `count` that took this
    long."""
    count_max = max(FIRST_BATCH, BATCH_GROWTH * count)
    # Assume that each message will take as long as in the last batch: `took_s / count`.
    would_be_in_time = took_s * count_max <= BATCH_S * count
    if would_be_in_time:
        return count_max
    return max(1, int(count * BATCH_S / took_s))
