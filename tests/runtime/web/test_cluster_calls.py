"""An HTTP client is told that its command found no room only if it was certainly not executed."""

import asyncio
import time

import pytest

from leftfold.actors.protocol.slot_layout import HEADER, SlotType, Status, reply_slot
from leftfold.runtime.client.refusals import DISK_FULL, MEMORY_FULL
from leftfold.runtime.web.cluster_calls import ClusterCalls, NoRoom


async def outcome(reason, stand_in_status=None):
    """With `stand_in_status`, the command was also sent to an earlier leader."""
    sent = []
    calls = ClusterCalls(sent.append)
    task = asyncio.create_task(calls.command(7, 0, b"key", b"arguments", b"", may_fail=True))
    await asyncio.sleep(0)
    session = sent[0][8:24]
    if stand_in_status is not None:
        calls.send_all()
    head = HEADER.pack(32, SlotType.REFUSED, reason | SlotType.COMMAND << 8)
    calls.take(SlotType.REFUSED, head + session + (1).to_bytes(8, "little"))
    if stand_in_status is not None:
        calls.send_all()
        assert b"arguments" not in sent[-1]
        calls.take(
            SlotType.REPLY, reply_slot(SlotType.REPLY, 0, session, 1, (9, 0), stand_in_status, b"")
        )
    try:
        return (await task).status
    except NoRoom as error:
        return error.title


@pytest.mark.parametrize(
    ("reason", "stand_in_status", "expected"),
    [
        (DISK_FULL, None, "DiskFull"),
        (MEMORY_FULL, None, "MemoryFull"),
        (MEMORY_FULL, Status.UNKNOWN_MESSAGE, "MemoryFull"),
        (MEMORY_FULL, Status.OK, Status.OK),
    ],
)
def test_a_command_without_room_ends(reason, stand_in_status, expected):
    assert asyncio.run(outcome(reason, stand_in_status)) == expected


def test_a_command_is_not_resent_after_a_suspension_that_may_have_outlasted_its_session(
    monkeypatch,
):
    async def suspended():
        sent = []
        calls = ClusterCalls(sent.append)
        command = asyncio.create_task(calls.command(7, 0, b"key", b"command", b"", may_fail=True))
        query = asyncio.create_task(calls.query(8, 0, b"key", b"query", b""))
        await asyncio.sleep(0)
        sent.clear()
        later_s = time.time() + 3_600
        monkeypatch.setattr(time, "time", lambda: later_s)
        calls.send_all()
        with pytest.raises(TimeoutError):
            await command
        query.cancel()
        return b"".join(sent)

    resent = asyncio.run(suspended())
    assert b"query" in resent and b"command" not in resent
