"""A corked WebSocket joins small messages into one write, and keeps their order. Connections are
checked for silence a few at a time."""

import asyncio
from collections import Counter
from contextlib import ExitStack
from unittest.mock import Mock

import pytest
from aiohttp import WSMsgType

from leftfold.runtime.web.config import WebLimits
from leftfold.runtime.web.pages.websocket import (
    CORKED_BYTES_MAX,
    SILENCE_GROUPS,
    SilenceWatch,
    WebSocket,
)


def recording_socket() -> tuple[WebSocket, list[bytes]]:
    writes: list[bytes] = []
    transport = Mock(write=writes.append, is_closing=lambda: False, get_write_buffer_size=lambda: 0)
    return WebSocket(Mock(closed=False), transport, Mock(), WebLimits()), writes


def test_corked_messages_take_one_write() -> None:
    socket, writes = recording_socket()
    socket.cork()
    socket.send(WSMsgType.BINARY, b"reply")
    socket.send(WSMsgType.TEXT, b"text")
    assert writes == []
    socket.uncork()
    socket.send(WSMsgType.BINARY, b"later")
    assert writes == [b"\x82\x05reply\x81\x04text", b"\x82\x05later"]


def test_a_large_message_is_written_at_once_after_those_before_it() -> None:
    socket, writes = recording_socket()
    large = bytes(CORKED_BYTES_MAX)
    socket.cork()
    socket.send(WSMsgType.BINARY, b"reply")
    socket.send(WSMsgType.BINARY, large)
    expected = [b"\x82\x05reply\x82\x7e" + len(large).to_bytes(2, "big") + large]
    assert writes == expected
    socket.uncork()
    assert writes == expected


@pytest.mark.long
def test_connections_that_arrive_together_are_checked_a_few_at_a_time() -> None:
    watch, steps = SilenceWatch(WebLimits(silence_s_max=0)), []
    connections = [Mock() for _ in range(3 * SILENCE_GROUPS)]

    def checks() -> Counter[int]:
        return Counter(connection.check_silence.call_count for connection in connections)

    async def one_round() -> None:
        with ExitStack() as stack:
            for connection in connections:
                stack.enter_context(watch.watching(connection))
            task = asyncio.create_task(watch.run())
            while unchecked := checks()[0]:
                await asyncio.sleep(0)
                steps.append(unchecked - checks()[0])
            task.cancel()

    asyncio.run(one_round())
    assert (max(steps), checks()) == (3, {1: len(connections)})
