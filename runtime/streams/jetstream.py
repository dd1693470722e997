"""A NATS JetStream stream, as a sink for an exporter and as a source for an importer.

JetStream numbers the messages of a stream, and calls that number the *sequence*.

As a sink: a batch is written atomically (NATS 2.12 and later), and its first message names the
sequence that the stream must end with. Subjects are STREAM.ACTOR.MESSAGE, and headers have the
event's position and time.

As a source: a message's position is its sequence. The importer reads through an ephemeral consumer
(jetstream_reader.py). It never continues to read across a lost connection, since the server may
have lost messages in the meantime.
"""
# nats-py leaves some parameters without types:
# pyright: reportUnknownMemberType=false

import asyncio
import json
import os
import re
import time
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from typing import Any, ClassVar, TypeVar, cast

import nats.errors
from nats.aio.client import Client
from nats.js import JetStreamContext, api
from nats.js.errors import BadRequestError, NotFoundError

from ...actors.machine_state.streams import SinkEnd
from ..errors import OperatorError
from ..protocol.client_frames import BEFORE_ALL
from .address import Url, parse_url
from .jetstream_reader import PullReader
from .records import Record, parse_position, position_text
from .stream import (
    TIMEOUT_S,
    Message,
    SinkMoved,
    TooShort,
    Unacceptable,
    foreign_end,
    number_of,
)

T = TypeVar("T")

POSITION, TIME = "Leftfold-Position", "Leftfold-Time-Ns"
WRONG_LAST_SEQUENCE = (10071, 10164)
"""JetStream's error codes for a stream that does not end with the expected sequence."""
CLOSE_S = 0.5
END_CHECK_S, CATCH_UP_S = 1.0, 0.002
"""How often an idle reader asks where the stream ends, and its pause while the consumer catches
up."""
HEADER_BYTES_MAX = 256
"""An upper bound on what the headers of a record add to its size."""
NO_PEERS, NO_MESSAGE, SEALED = 10005, 10037, 10109
"""More of JetStream's error codes."""
LIMITS = (
    "max_age",
    "max_msgs",
    "max_bytes",
    "max_msgs_per_subject",
    "allow_msg_ttl",
    "allow_rollup_hdrs",
)
"""The settings by which a stream removes messages."""


def _login_of(url: Url) -> dict[str, Any]:
    """Return the user and the password in a URL, or its token, as arguments for `connect`. nats-py
    would not decode them if it parsed the URL itself."""
    user = url.user or url.parameter("user") or url.parameter("username") or ""
    password = url.parameter("password") if url.password is None else url.password
    if password is not None:
        return {"user": user, "password": password} if user else {"token": password}
    return {"token": user} if user else {}


class _Client(Client):
    """A NATS client that parses only status headers. The headers of delivered messages are never
    read here, and parsing them would slow an import down."""

    async def _process_headers(self, headers: bytes | None) -> dict[str, str] | None:
        is_status = headers is not None and headers.startswith(b"NATS/1.0 ")
        return await super()._process_headers(headers) if is_status else None


class JetStream:
    """A JetStream stream, which is both a `Sink` and a `Source`. stream.py describes the
    methods."""

    errors: ClassVar[tuple[type[Exception], ...]] = (nats.errors.Error,)
    _client: Client
    _jetstream: JetStreamContext
    _closed: asyncio.Event

    def __init__(self, address: str, name: str) -> None:
        if "." in name:
            raise OperatorError(f"--stream {name}: NATS allows no dot in the name of a stream.")
        # The address may list several servers: as whole URLs, or as hosts within one URL.
        urls = [parse_url(server) for server in re.split(r",\s*(?=\w+://)", address)]
        self._servers = [f"{url.scheme}://{host}" for url in urls for host in url.hosts.split(",")]
        self._stream, self._login = name, _login_of(urls[0])
        self.name = f"nats {name}"
        self.location = f"{self.name} at {urls[0].location.partition(',')[0]}"
        self.lost_end = ""
        self._message_bytes_max = 0
        self._denied = ""
        """The server's error text, if it has refused a request for lack of permission."""
        self._reader: PullReader | None = None
        self._sequence = 0
        """The sequence of the last message that was read."""
        self._end_check_s = 0.0
        """When an idle `read` next asks where the stream ends, by the monotonic clock."""

    async def open(self, *, writing: bool) -> None:
        self._client, self._reader, self._denied = _Client(), None, ""
        closed = self._closed = asyncio.Event()
        failures: list[Exception] = []

        async def note_failure(error: Exception) -> None:
            failures[:] = [error]  # Keep only the latest.
            # The server does not answer a forbidden request, which would only time out.
            if "permissions violation" in str(error).lower():
                self._denied = str(error)
                closed.set()

        async def note_closed() -> None:
            closed.set()

        try:
            await self._client.connect(
                self._servers,
                allow_reconnect=False,
                max_reconnect_attempts=1,
                reconnect_time_wait=0,
                error_cb=note_failure,
                closed_cb=note_closed,
                name="leftfold",
                **self._login,
            )
        except nats.errors.NoServersError as error:
            cause = failures[0] if failures else error
            raise ConnectionError(cause) from None
        except nats.errors.Error as error:
            if "authorization" in str(error).lower() or "invalid" in str(error):
                raise OperatorError(f"{self.location}: {error}. Correct the URL.") from None
            raise
        self._jetstream = self._client.jetstream(timeout=TIMEOUT_S)
        try:
            await self._while_open(self._client.request("$JS.API.INFO", timeout=TIMEOUT_S))
        except nats.errors.NoRespondersError:
            raise ConnectionError("JetStream does not answer; the server needs -js") from None
        if writing:
            await self._while_open(self._prepare_stream())

    async def close(self) -> None:
        if self._client.is_connected or self._client.is_connecting:
            with suppress(OSError, nats.errors.Error):
                await asyncio.wait_for(self._client.close(), CLOSE_S)

    async def _while_open(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a request, and fail as soon as the connection closes. nats-py would wait for the
        request's timeout."""
        task, closed = asyncio.create_task(work), asyncio.create_task(self._closed.wait())
        try:
            await asyncio.wait((task, closed), return_when=asyncio.FIRST_COMPLETED)
            if self._denied:
                raise OperatorError(
                    f"{self.location} refuses: {self._denied}. Permit it, or correct the URL."
                )
            if not task.done() or task.cancelled():
                raise ConnectionError("the connection has ended")
            return task.result()
        finally:
            task.cancel()
            closed.cancel()

    async def _state(self) -> api.StreamState:
        return (await self._info()).state

    async def _info(self) -> api.StreamInfo:
        try:
            return await self._while_open(self._jetstream.stream_info(self._stream))
        except NotFoundError:
            raise ConnectionError("there is no such stream") from None

    async def _message(self, sequence: int) -> api.RawStreamMsg | None:
        try:
            return await self._while_open(self._jetstream.get_msg(self._stream, sequence))
        except NotFoundError:
            return None

    # Sink

    async def _prepare_stream(self) -> None:
        """Create the stream if it is missing, check that it takes atomic batches, and note the size
        limit of its messages."""
        version, subjects = self._client.connected_server_version, f"{self._stream}.>"
        if (version.major, version.minor) < (2, 12):
            raise OperatorError(
                f"{self.location} is NATS {version.major}.{version.minor}: atomic batches need 2.12."
            )
        try:
            info = await self._jetstream.stream_info(self._stream)
        except NotFoundError:
            try:
                info = await self._jetstream.add_stream(
                    name=self._stream,
                    subjects=[subjects],
                    allow_atomic=True,
                    num_replicas=3 if self._cluster_size() >= 3 else 1,
                )
            except BadRequestError as error:
                if error.err_code == NO_PEERS:
                    raise ConnectionError(error.description) from None
                raise OperatorError(
                    f"Cannot create {self.location}: {error.description}."
                ) from None
        if not info.config.allow_atomic or subjects not in (info.config.subjects or ()):
            raise OperatorError(
                f"{self.location} must allow atomic batches and have the subjects {subjects}: "
                "change its settings, or name another --stream."
            )
        limits = (self._client.max_payload, info.config.max_msg_size or 0)
        self._message_bytes_max = min(limit for limit in limits if limit > 0)

    def _cluster_size(self) -> int:
        """Return how many servers of the NATS cluster are running, as far as the connected server
        knows."""
        return len(self._client._server_info.get("connect_urls", ()))  # pyright: ignore[reportPrivateUsage]

    async def end(self) -> SinkEnd | None:
        sequence = (await self._state()).last_seq
        if not sequence:
            return None
        last = await self._message(sequence)
        if last is None:
            # The last message has expired, so only its sequence is known.
            return SinkEnd(BEFORE_ALL, 0, sequence)
        headers = cast(dict[str, str], last.headers or {})
        try:
            return SinkEnd(parse_position(headers[POSITION]), int(headers[TIME]), sequence)
        except KeyError, ValueError:
            raise foreign_end(self) from None

    async def append(self, records: Sequence[Record], after: SinkEnd | None) -> SinkEnd:
        sequence = after.sequence if after else 0
        size = max(len(record.payload) for record in records)
        # Check the size here, since the server would close the connection, or drop the batch
        # without an answer.
        if size + HEADER_BYTES_MAX > self._message_bytes_max:
            raise Unacceptable(
                f"its {size} bytes and its headers exceed the limit of {self._message_bytes_max} "
                "bytes (max_payload or max_msg_size)"
            )
        await self._while_open(self._publish(records, sequence))
        return records[-1].as_end(sequence + len(records))

    async def _publish(self, records: Sequence[Record], sequence: int) -> None:
        """Send the records as one atomic batch. Only the first and the last message wait for an
        answer: the first opens the batch, and the last commits it."""
        batch, client = os.urandom(8).hex(), self._client
        for number, record in enumerate(records, 1):
            subject = f"{self._stream}.{record.actor}.{record.message}"
            headers = {
                "Nats-Batch-Id": batch,
                "Nats-Batch-Sequence": str(number),
                POSITION: position_text(record.position),
                TIME: str(record.time_ns),
            }
            is_first, is_last = number == 1, number == len(records)
            if not (is_first or is_last):
                await client.publish(subject, record.payload, headers=headers)
                continue
            if is_first:
                headers["Nats-Expected-Last-Sequence"] = str(sequence)
            if is_last:
                headers["Nats-Batch-Commit"] = "1"
            reply = await client.request(subject, record.payload, TIMEOUT_S, headers=headers)
            if reply.data and (error := json.loads(reply.data).get("error")):
                if error.get("err_code") in WRONG_LAST_SEQUENCE:
                    raise SinkMoved
                if error.get("err_code") == SEALED:
                    raise OperatorError(f"{self.location} is sealed: name another --stream.")
                raise ConnectionError(error.get("description"))

    # Source

    async def check_retention(self, *, accept_gap: bool) -> str:
        config = (await self._info()).config
        retention = api.RetentionPolicy(config.retention or "limits").value
        # A work queue deletes a message once a consumer has it. Interest retention deletes the
        # messages that no consumer waits for, which --accept-gap tolerates.
        if retention == "workqueue" or (retention == "interest" and not accept_gap):
            raise OperatorError(
                f"{self.location} has {retention} retention, which deletes messages before the cluster "
                "has them. Import from a stream with limits retention, which may have this one as "
                "its source."
            )
        limits = [name for name in LIMITS if (getattr(config, name, 0) or 0) > 0]
        # Such a stream refuses new messages when it is full, and removes no old ones for room.
        if config.discard == api.DiscardPolicy.NEW:
            limits = [name for name in limits if name not in ("max_msgs", "max_bytes")]
        if retention == "interest":
            limits.append("interest retention")
        if not limits:
            return ""
        return f"{self.location} may remove messages before they are imported: it has {', '.join(limits)}."

    async def seek(self, position: str, ordinal: int) -> bytes | None:
        sequence = number_of(position)
        last_sequence = (await self._state()).last_seq
        if last_sequence < sequence:
            raise TooShort(str(last_sequence), position)
        if self._reader is not None:
            await self._while_open(self._reader.close())
        self._reader, self._sequence = PullReader(self._client, self._stream), sequence
        await self._while_open(self._reader.open(sequence + 1))
        message = await self._message(sequence) if sequence else None
        if message is None:
            return None
        return message.data or b""

    async def read(self, *, to_end: bool) -> list[Message]:
        assert self._reader is not None
        pulled = await self._while_open(self._reader.pull())
        if not pulled and (to_end or time.monotonic() >= self._end_check_s):
            self._end_check_s = time.monotonic() + END_CHECK_S
            last_sequence = (await self._state()).last_seq
            # The consumer may not have seen the newest message yet, so ask the stream itself.
            while last_sequence > self._sequence and not pulled and await self._has_next():
                await self._while_open(self._reader.check())
                await asyncio.sleep(CATCH_UP_S)
                pulled = await self._while_open(self._reader.pull())
            # If the stream's sequence is ahead and nothing can be read, those messages are gone.
            # That is no loss before the first message, since an import may begin anywhere.
            has_lost_end = 0 < self._sequence < last_sequence and not pulled
            self.lost_end = str(last_sequence) if has_lost_end else ""
        messages: list[Message] = []
        previous = self._sequence
        for sequence, data in pulled:
            # A jump in the sequence is a gap, unless this is the first message of the import.
            follows_gap = 0 < previous < sequence - 1
            messages.append(Message(str(sequence), data, follows_gap))
            previous = sequence
        if messages:
            self._sequence, self.lost_end = previous, ""
        return messages

    async def wait(self, seconds: float) -> None:
        assert self._reader is not None
        await self._while_open(self._reader.wait(seconds))

    async def _has_next(self) -> bool:
        """Return whether the stream still has any message after the last one that was read."""
        query = json.dumps({"seq": self._sequence + 1, "next_by_subj": ">"}).encode()
        subject = f"{api.DEFAULT_PREFIX}.STREAM.MSG.GET.{self._stream}"
        reply = await self._while_open(self._client.request(subject, query, TIMEOUT_S))
        error = json.loads(reply.data).get("error")
        if error and error.get("err_code") != NO_MESSAGE:
            raise ConnectionError(error.get("description"))
        return not error
