"""Runs the gateway's C code for client connections without sockets, and makes the frames that
clients and logic send."""

import struct
from typing import Any

from leftfold.runtime._native import ffi, lib

HELLO = struct.pack("<IHH16s8s", 32, 1, 1, bytes(16), b"leftfold")
CLUSTER = bytes(range(16))
WELCOME = struct.pack("<IHH16sIIQ", 40, 16, 1, CLUSTER, 4096, 64, 1)
FREE, GREETING, OPEN, CLOSING, DONE = range(5)


def pad(frame: bytes) -> bytes:
    """A frame, padded to a slot."""
    return frame + bytes(-len(frame) % 8)


def run_of(*frames: bytes) -> bytes:
    """Several frames as one run of slots."""
    return b"".join(pad(frame) for frame in frames)


def session_id(number: int) -> bytes:
    """A session id that is not zero."""
    return struct.pack("<QQ", 0x5E551017, number)


def request(kind: int, session: bytes, number: int, key: bytes = b"", body: bytes = b"") -> bytes:
    """COMMAND (3), QUERY (5) or CONTROL (50); OPEN (2) or CLOSE (4) without key and body."""
    length = 40 + len(key) + len(body)
    return struct.pack("<IHH16sQIHH", length, kind, 7, session, number, 1, len(key), 0) + key + body


def reply(session: bytes, number: int, body: bytes = b"", kind: int = 17) -> bytes:
    """REPLY (17) or ANSWER (18)."""
    return struct.pack("<IHH16sQQIHH", 48 + len(body), kind, 7, session, number, 9, 0, 0, 0) + body


def event(actor: int, key: bytes, body: bytes = b"") -> bytes:
    """EVENT."""
    length = 40 + len(key) + len(body)
    return struct.pack("<IHHQIIHHIq", length, 19, 7, 9, 0, 1, actor, len(key), 0, 0) + key + body


def subscribe(session: bytes, number: int, actor: int = 0, key: bytes = b"") -> bytes:
    """SUBSCRIBE from now on."""
    length = 56 + len(key)
    return (
        struct.pack("<IHH16sQQIIHHI", length, 6, 0, session, number, 0, 0, 0, actor, len(key), 1)
        + key
    )


def subscribed(session: bytes, number: int, size: int = 0, count: int = 0, tag: int = 0) -> bytes:
    """SUBSCRIBED."""
    return struct.pack("<IHH16sQQII", 48, 20, tag, session, number, 9, size, count)


def unsubscribe(session: bytes, number: int) -> bytes:
    """UNSUBSCRIBE."""
    return struct.pack("<IHH16sQ", 32, 7, 0, session, number)


def ping(number: int, kind: int = 8) -> bytes:
    """PING (8) or PONG (24)."""
    return struct.pack("<IHHQ", 16, kind, 0, number)


class SocketlessConnections:
    """The gateway's C connections, without sockets and with a clock that the test sets."""

    def __init__(self, library: Any = lib, tokens: tuple[bytes, ...] = (), **limits: int) -> None:
        fields: dict[str, Any] = {
            "connections_max": 16,
            "sessions_max": 1000,
            "subscriptions_max": 100,
            "frame_bytes_max": 4096,
            "key_bytes_max": 64,
            "output_bytes_max": 1 << 20,
            "hello_ns": 1000,
            "idle_ns": 0,
            "linger_ns": 500,
            "tokens_count": len(tokens),
            "tokens": [{"length": len(token), "bytes": token} for token in tokens],
            **limits,
        }
        converted = ffi.new("struct gateway_limits *", fields)
        ffi.memmove(converted.welcome, WELCOME, len(WELCOME))
        ffi.memmove(converted.seed, b"0123456789abcdef", 16)
        self.handle = ffi.gc(library.gateway_new(converted), library.gateway_free)
        self.report = library.gateway_report(self.handle)
        self.now_ns = 1
        self.room = 1 << 20
        self._destination = ffi.new("uint8_t[]", 1 << 20)
        self._length = ffi.new("uint64_t *")

    def open(self, *, greet: bool = True) -> int:
        """Open a connection; with `greet`, it has already sent HELLO and received WELCOME."""
        number = lib.gateway_open(self.handle, -1, lib.FRAME_PROTOCOL, self.now_ns)
        if greet:
            assert self.feed(number, HELLO) == b"" and self.take(number) == WELCOME
        return number

    def feed(self, number: int, data: bytes) -> bytes:
        """Receive these bytes from a client; returns what the gateway writes to its ring."""
        produced = lib.gateway_feed(
            self.handle, number, data, len(data), self._destination, self.room, self.now_ns
        )
        assert produced >= 0
        return bytes(ffi.buffer(self._destination, produced))

    def resume(self) -> bytes:
        """Continue with the connections that the gateway has queued, as its event loop does;
        returns what it writes to its ring."""
        produced = lib.gateway_receive(self.handle, self._destination, self.room, self.now_ns)
        return bytes(ffi.buffer(self._destination, produced))

    def deliver(self, *frames: bytes) -> None:
        """Deliver these frames of logic or consensus to their clients."""
        run = run_of(*frames)
        assert lib.gateway_deliver(self.handle, run, len(run), self.now_ns) == len(run)

    def take(self, number: int) -> bytes:
        """Remove and return the bytes that wait to be sent on this connection."""
        start = lib.gateway_output(self.handle, number, self._length)
        length = self._length[0]
        data = bytes(ffi.buffer(start, length)) if length else b""
        lib.gateway_sent(self.handle, number, length)
        return data

    def flush(self) -> None:
        """Release the connections that have ended."""
        lib.gateway_flush(self.handle)

    def expire(self) -> None:
        """Close the connections that have timed out."""
        lib.gateway_expire(self.handle, self.now_ns)

    def state(self, number: int) -> int:
        """The connection's state: FREE, GREETING, OPEN, CLOSING or DONE."""
        return lib.gateway_state(self.handle, number)

    def error(self, number: int) -> int:
        """The code of the ERROR frame, which must be the last frame that waits to be sent."""
        data = self.take(number)
        offset = 0
        while True:
            length, kind, tag = struct.unpack_from("<IHH", data, offset)
            if offset + length == len(data):
                assert kind == 23, f"the last frame is a {kind}"
                return tag
            offset += length
