"""One browser's WebSocket.

Guarantees: nothing reaches the cluster that the App does not list, that belongs to another session,
or that the cluster would not take for a valid frame. What breaks a rule is answered with a sentence,
and the connection is closed. A browser that sends too fast is read more slowly. One that reads too
slowly gets no more events until it has caught up, and is not read meanwhile; events are not queued
for it (event_stream.py), and what it asked for is limited by the cluster's window.
"""

import asyncio
from hashlib import blake2b
from typing import Any, Protocol

import msgspec
from picows import WSCloseCode, WSFrame, WSListener, WSMsgType, WSTransport

from ...actors.protocol.slot_layout import CALLER_FOLLOWS, HEADER, SlotType
from .._native import lib
from ..protocol import client_frames as frames
from .browser_protocol import (
    CLOSE_REASON_BYTES_MAX,
    EVENTS,
    EVENTS_HEAD,
    LIVE,
    VERSION,
    Behind,
    FromBrowser,
    Hello,
    Refused,
    Stop,
    Subscribe,
    Subscribed,
    decode_text,
    text_of,
)
from .config import WebLimits
from .event_stream import Cursor, EventStream
from .live_queries import LiveQueries

SESSION = slice(8, 24)
RUN_BYTES_MAX = 64 * 1024
"""Events that are sent at once. The next follow when the browser has room."""

OWN_FRAMES = (SlotType.OPEN, SlotType.CLOSE)


class Shared(Protocol):
    """What all connections of a web server have in common."""

    @property
    def limits(self) -> WebLimits: ...
    def caller(self, token: str) -> str | None:
        """Who has this token: a name, or an empty text if nobody is told apart. None: the token is
        not accepted."""
        ...

    @property
    def commands(self) -> dict[int, str]:
        """The names of the commands that may pass, by id."""
        ...

    @property
    def queries(self) -> dict[int, str]: ...
    @property
    def streams(self) -> dict[int, EventStream]: ...
    @property
    def live(self) -> LiveQueries: ...
    @property
    def frame_bytes_max(self) -> int:
        """The longest frame that the cluster takes."""
        ...

    @property
    def is_writable(self) -> bool:
        """Whether the cluster takes more requests now."""
        ...

    def send(self, data: bytes) -> None:
        """Send frames to the cluster."""
        ...

    def name_of(self, id: int) -> str:
        """The name of a message, for a sentence."""
        ...

    def opened(self) -> None:
        """There is one more WebSocket."""
        ...

    def greeted(self, connection: "BrowserConnection") -> None:
        """The browser has said its session."""
        ...

    def closed(self, connection: "BrowserConnection") -> None:
        """The connection is gone."""
        ...

    def flush_soon(self, connection: "BrowserConnection") -> None:
        """Call `flush` when all that has just come is handled."""
        ...


class BrowserConnection(WSListener):
    """The listener of one WebSocket."""

    def __init__(self, shared: Shared, refusal: str = "", *, again: bool = False) -> None:
        """`refusal`: why the browser is turned away as soon as it can be told."""
        self.shared = shared
        self._refusal, self._again = refusal, again
        self.session = b""
        """Empty until Hello."""
        self.address = b""
        """The session in the cluster. It is another one for each caller, so that who logs in on
        somebody else's page does not go on with that one's session."""
        self.caller = b""
        self.subscriptions: dict[int, Cursor] = {}
        self.live: set[int] = set()
        self._transport: WSTransport | None = None
        self._message = bytearray()
        self._kind = WSMsgType.BINARY
        self._out: list[bytes] = []
        self._answers: dict[int, bytes] = {}
        """The newest answers of live queries."""
        self._writable = True
        self._behind = False
        self._reading = True
        self._throttled = False
        self._allowance = float(shared.limits.requests_burst_max)
        self._allowed_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    # The socket

    def on_ws_connected(self, transport: WSTransport) -> None:
        """A browser has connected; it has some seconds to say who it is."""
        self._transport = transport
        self.shared.opened()
        if self._refusal:
            self.refuse(self._refusal, again=self._again)
            return
        limits = self.shared.limits
        transport.underlying_transport.set_write_buffer_limits(high=limits.output_bytes_max)
        loop = asyncio.get_running_loop()
        self._allowed_s = loop.time()
        self._timer = loop.call_later(
            limits.hello_s_max, self.refuse, "The browser did not say which session it is."
        )

    def on_ws_disconnected(self, transport: WSTransport) -> None:
        """It has gone."""
        del transport
        self._stop_timer()
        self._transport = None
        for number in [*self.subscriptions]:
            self._unsubscribe(number)
        for number in self.live:
            self.shared.live.unwatch((self, number))
        self.live.clear()
        self.shared.closed(self)

    def pause_writing(self) -> None:
        """The browser does not read what it is sent."""
        self._writable = False
        self._stop_timer()
        self._timer = asyncio.get_running_loop().call_later(
            self.shared.limits.slow_s_max, self._give_up
        )
        self.update_reading()

    def resume_writing(self) -> None:
        """It has read."""
        self._writable = True
        self._stop_timer()
        self.update_reading()
        self.shared.flush_soon(self)

    def update_reading(self) -> None:
        """Read the browser only while everybody has room for what it asks."""
        reading = self._writable and self.shared.is_writable and not self._throttled
        if self._transport is None or reading == self._reading:
            return
        self._reading = reading
        underlying = self._transport.underlying_transport
        if reading:
            underlying.resume_reading()
        else:
            underlying.pause_reading()

    def _give_up(self) -> None:
        if self._transport is not None:
            self._transport.disconnect(graceful=False)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # What comes

    def on_ws_frame(self, transport: WSTransport, frame: WSFrame) -> None:
        """Take a part of a message; a browser may cut a long one into several."""
        kind = frame.msg_type
        if kind == WSMsgType.CLOSE:
            transport.disconnect()
            return
        if kind in (WSMsgType.PING, WSMsgType.PONG) or transport.is_close_frame_sent:
            return
        if kind != WSMsgType.CONTINUATION:
            self._kind = kind
            self._message.clear()
        self._message += frame.get_payload_as_bytes()
        if len(self._message) > self.shared.limits.message_bytes_max:
            self.refuse(f"A message has more than {self.shared.limits.message_bytes_max} bytes.")
        elif frame.fin:
            message = bytes(self._message)
            self._message.clear()
            if self._kind == WSMsgType.TEXT:
                self._take_text(message)
            elif not self.session:
                self.refuse("The first message must say the session: use /leftfold.js.")
            else:
                self._take_frames(message)

    def _take_text(self, text: bytes) -> None:
        try:
            message = decode_text(text)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            self.refuse(f"This is no message of /leftfold.js: {error}.")
            return
        if isinstance(message, Hello) != (not self.session):
            self.refuse("The first message, and no other, says the session: use /leftfold.js.")
        else:
            self._take_message(message)

    def _take_message(self, message: FromBrowser) -> None:
        match message:
            case Hello():
                self._greet(message)
            case Subscribe():
                self._subscribe(message)
            case Stop(number):
                if number in self.subscriptions:
                    self._unsubscribe(number)
                elif number in self.live:
                    self.live.discard(number)
                    self._answers.pop(number, None)
                    self.shared.live.unwatch((self, number))

    def _greet(self, hello: Hello) -> None:
        caller = self.shared.caller(hello.token)
        try:
            session = bytes.fromhex(hello.session)
        except ValueError:
            session = b""
        if hello.version != VERSION:
            self.refuse(
                "This page has another version of /leftfold.js than the web server: reload it."
            )
        elif caller is None:
            self.refuse("The token is not accepted." if hello.token else "A token is needed.")
        elif len(caller.encode()) > frames.CALLER_BYTES_MAX:
            self.refuse(f"The caller's name has more than {frames.CALLER_BYTES_MAX} bytes.")
        elif len(session) != 16 or not any(session):
            self.refuse("A session is 32 hexadecimal digits, and not all 0.")
        else:
            self._stop_timer()
            self.session = self.address = session
            self.caller = caller.encode()
            if caller:
                self.address = blake2b(session + self.caller, digest_size=16).digest()
            self.shared.greeted(self)

    def _take_frames(self, message: bytes) -> None:
        passing: list[bytes] = []
        at = count = 0
        while at < len(message):
            end = at
            why = "This is no frame of leftfold's."
            if len(message) - at >= HEADER.size:
                length, kind, tag = HEADER.unpack_from(message, at)
                end = at + length
                frame = message[at:end]
                if HEADER.size <= length == len(frame):
                    why = self._take_frame(kind, tag, frame, passing)
            if why:
                self.refuse(why)
                return
            at = end
            count += 1
        if passing:
            self.shared.send(b"".join(passing))
        self._spend(count)

    def _take_frame(self, kind: int, tag: int, frame: bytes, passing: list[bytes]) -> str:
        """Take one whole frame. Returns why it is refused, or an empty text."""
        checked = frame
        if kind == LIVE:  # But for the type it is a query.
            checked = HEADER.pack(len(frame), SlotType.QUERY, tag) + frame[HEADER.size :]
        bytes_max = self.shared.frame_bytes_max - len(self.caller)
        key_bytes_max = min(frames.KEY_BYTES_MAX, bytes_max // 4)
        wrong = lib.wire_check(checked, len(frame), bytes_max, key_bytes_max)
        if wrong:
            return f"This is no frame of leftfold's, or it has more than {bytes_max} bytes."
        if kind == SlotType.PING:
            self.give(HEADER.pack(len(frame), SlotType.PONG, tag) + frame[HEADER.size :])
            return ""
        if kind not in (*OWN_FRAMES, SlotType.COMMAND, SlotType.QUERY, LIVE):
            return "Browsers do not send such frames."
        if frame[SESSION] != self.session:
            return "A page speaks for its own session only."
        what, listed = "query", self.shared.queries
        if kind == SlotType.COMMAND:
            what, listed = "command", self.shared.commands
        if kind not in OWN_FRAMES and tag not in listed:
            name = self.shared.name_of(tag)
            return f"The app does not let the {what} {name} pass: App(web=[...])."
        if kind == LIVE:
            return self._watch(self._addressed(kind, frame))
        passing.append(self._addressed(kind, frame))
        return ""

    def _addressed(self, kind: int, frame: bytes) -> bytes:
        """The frame for the cluster. Who is calling is said here, whatever the browser says."""
        if kind == SlotType.OPEN:
            return frames.open_session(self.address, self.caller)
        if kind == SlotType.CLOSE:
            return frames.close_session(self.address)
        if kind == SlotType.COMMAND:
            return frame[:8] + self.address + frame[24:]
        head = HEADER.pack(
            len(frame) + len(self.caller), kind, int.from_bytes(frame[6:8], "little")
        )
        asks = (CALLER_FOLLOWS + len(self.caller)).to_bytes(4, "little")
        return head + self.address + frame[24:32] + asks + frame[36:] + self.caller

    def _spend(self, count: int) -> None:
        """Count requests, and read no more for a while if there were too many."""
        limits = self.shared.limits
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        earned = (now_s - self._allowed_s) * limits.requests_per_s_max
        self._allowance = min(limits.requests_burst_max, self._allowance + earned) - count
        self._allowed_s = now_s
        if self._allowance < 0 and not self._throttled:
            self._throttled = True
            self.update_reading()
            loop.call_later(-self._allowance / limits.requests_per_s_max, self._allow)

    def _allow(self) -> None:
        self._throttled = False
        self.update_reading()

    # Subscriptions

    @property
    def _is_full(self) -> bool:
        return len(self.subscriptions) + len(self.live) >= self.shared.limits.subscriptions_max

    def _watch(self, frame: bytes) -> str:
        number = int.from_bytes(frame[24:32], "little")
        if self._is_full:
            return f"A page has at most {self.shared.limits.subscriptions_max} subscriptions and live queries."
        if number in self.live or number in self.subscriptions:
            return "A number belongs to one subscription only."
        if not self.shared.live.watch((self, number), frame):
            return "The web server has too many live queries: try again later."
        self.live.add(number)
        return ""

    def _subscribe(self, message: Subscribe) -> None:
        stream = self.shared.streams.get(message.actor)
        try:
            key = None if message.key is None else bytes.fromhex(message.key)
        except ValueError:
            self.refuse("The key of a subscription is written in hexadecimal digits.")
            return
        if stream is None or message.message not in stream.listed:
            name = self.shared.name_of(message.message)
            self.refuse(f"The app does not let the event {name} pass: App(web=[...]).")
        elif self._is_full:
            count = self.shared.limits.subscriptions_max
            self.refuse(f"A page has at most {count} subscriptions and live queries.")
        elif message.number in self.live or message.number in self.subscriptions:
            self.refuse("A number belongs to one subscription only.")
        else:
            topic = (message.message, key)
            after = message.after
            if after is None:
                cursor = Cursor(stream, topic, stream.serial_of_last(max(0, message.last), topic))
            else:
                cursor = Cursor.behind(stream, topic, after)
            gap = cursor.skip_gap()
            self.subscriptions[message.number] = cursor
            stream.wake.setdefault(topic, {})[cursor] = self._flush_soon
            if after is None or gap:
                after = stream.position_before(cursor.serial)
            self.give_text(Subscribed(message.number, after, gap))
            self._flush_soon()

    def _unsubscribe(self, number: int) -> None:
        cursor = self.subscriptions.pop(number)
        waiting = cursor.stream.wake[cursor.topic]
        del waiting[cursor]
        if not waiting:
            del cursor.stream.wake[cursor.topic]

    # What goes

    def give(self, frame: bytes) -> None:
        """Send a frame with the next flush."""
        self._out.append(frame)
        self._flush_soon()

    def give_answer(self, number: int, frame: bytes) -> None:
        """Send the answer of a live query with the next flush, unless a newer one comes first."""
        self._answers[number] = frame
        self._flush_soon()

    def give_text(self, message: Any) -> None:
        """Send a text, before any frame that is given later."""
        self._send_out()
        self._send(WSMsgType.TEXT, text_of(message))

    def refuse(self, why: str, *, again: bool = False) -> None:
        """Close the connection, and say why."""
        if self._transport is None or self._transport.is_close_frame_sent:
            return
        self.give_text(Refused(why, "later" if again else "never"))
        reason = why.encode()[:CLOSE_REASON_BYTES_MAX].decode(errors="ignore").encode()
        code = WSCloseCode.TRY_AGAIN_LATER if again else WSCloseCode.POLICY_VIOLATION
        self._transport.send_close(code, reason)
        self._transport.disconnect()

    def flush(self) -> None:
        """Send what was given, and events as far as the browser has room for them."""
        self._send_out()
        if not self._writable or self._transport is None:
            self._note_behind()
            return
        if self._answers:
            self._send(WSMsgType.BINARY, b"".join(self._answers.values()))
            self._answers.clear()
        for number, cursor in [*self.subscriptions.items()]:
            if not self._writable:
                break
            if cursor.has_more:
                self._send_events(number, cursor)
        if self._behind and self._writable and not self._has_more:
            self._behind = False
            self.give_text(Behind(False))

    def _send_events(self, number: int, cursor: Cursor) -> None:
        if cursor.skip_gap():
            self.give_text(Subscribed(number, cursor.stream.floor, gap=True))
        events, count = cursor.read(RUN_BYTES_MAX)
        if count:
            length = EVENTS_HEAD.size + len(events)
            head = EVENTS_HEAD.pack(length, EVENTS, 0, number, count)
            self._send(WSMsgType.BINARY, head + events)
        if cursor.has_more:
            self._flush_soon()

    @property
    def _has_more(self) -> bool:
        return any(one.has_more for one in self.subscriptions.values())

    def _note_behind(self) -> None:
        if not self._behind and self._has_more and self._transport is not None:
            self._behind = True
            self.give_text(Behind(True))

    def _send_out(self) -> None:
        if self._out:
            out, self._out = self._out, []
            self._send(WSMsgType.BINARY, b"".join(out))

    def _send(self, kind: WSMsgType, message: bytes) -> None:
        transport = self._transport
        if transport is not None and not (
            transport.is_close_frame_sent or transport.is_disconnected
        ):
            transport.send(kind, message)

    def _flush_soon(self) -> None:
        self.shared.flush_soon(self)
