"""TLS on a socket, for Python. It calls the C that the event loop uses too (stream.h), so the two
can take turns on one connection."""

import errno
import os
from typing import TYPE_CHECKING, NoReturn

from attrs import define, field

from .._native import ffi, lib
from .tls import StreamBroken, TlsEngine

if TYPE_CHECKING:
    from .._native import CData

_allocate = ffi.new_allocator(should_clear_after_alloc=False)


@define(eq=False)
class TlsStream:
    """Has a non-blocking socket's `recv` and `send`. The first reads make the handshake."""

    fd: int
    engine: TlsEngine
    native: CData = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        native = lib.tls_new(self.fd, id(self.engine))
        if native == ffi.NULL:
            raise MemoryError("no memory for a TLS connection")
        self.native = ffi.gc(native, native.free)

    @property
    def is_open(self) -> bool:
        """Whether the handshake is complete, and TLS has not failed since."""
        return self.native.state == lib.TLS_OPEN

    def recv(self, bytes_max: int, /) -> bytes:
        """Receive and decrypt data. No decrypted data is left in a buffer, where epoll could not
        see it. Raises OSError and StreamBroken."""
        assert bytes_max >= lib.TLS_ROOM_BYTES_MIN
        buffer, is_drained = _allocate("uint8_t[]", bytes_max), ffi.new("int *")
        count = self.native.receive(self.native, buffer, bytes_max, is_drained)
        if count < 0 and ffi.errno == errno.EPROTO:
            raise StreamBroken(self.engine.describe_failure())
        if count < 0:
            _raise_errno()
        return bytes(ffi.buffer(buffer, count))

    def send(self, data: memoryview, /) -> int:
        """Send some of the data, and return how much. The next call must begin with the bytes that
        this one leaves. Raises OSError."""
        with ffi.from_buffer("uint8_t[]", data) as start:
            count = self.native.send(self.native, start, len(data))
        if count < 0:
            _raise_errno()
        return count

    def flush(self) -> None:
        """Send what is left of the handshake. Raises OSError."""
        if self.native.flush(self.native) < 0:
            _raise_errno()


def _raise_errno() -> NoReturn:
    raise OSError(ffi.errno, os.strerror(ffi.errno))
