"""An HTTP client is told that its command found no room only if it was certainly not executed.
Sessions are reused, but only for the same caller and after a clear outcome."""

import asyncio
import time

import pytest

from leftfold.actors.protocol.slot_layout import COMMAND, HEADER, SlotType, Status, reply_slot
from leftfold.runtime.client.refusals import DISK_FULL, MEMORY_FULL
from leftfold.runtime.web.cluster import session_pool
from leftfold.runtime.web.cluster.cluster_calls import SHARE_BYTES, SHARES, ClusterCalls, NoRoom


async def outcome(reason, stand_in_status=None):
    """With `stand_in_status`, the command was also sent to an earlier leader."""
    sent = []
    calls = ClusterCalls(sent.append)
    task = asyncio.create_task(calls.user_command(7, 0, b"key", b"arguments", b"", "user"))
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
        command = asyncio.create_task(calls.user_command(7, 0, b"key", b"command", b"", "user"))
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


class Leader:
    """Keeps sessions as a replica does, and replies with the caller for whom a command ran."""

    def __init__(self):
        self.calls = ClusterCalls(self.take)
        self.callers, self.last, self.ran_in = {}, {}, []
        self.is_reachable = True

    def take(self, data):
        while data and self.is_reachable:
            size, kind, _, session, number, *_ = COMMAND.unpack_from(data)
            if kind == SlotType.OPEN:
                self.callers.setdefault(session, data[COMMAND.size : size])
            elif kind == SlotType.CLOSE:
                self.callers.pop(session, None)
            else:
                self.reply(session, number)
            data = data[size:]

    def reply(self, session, number):
        status = Status.OK
        if session not in self.callers:
            status = Status.SESSION_EXPIRED
        elif number != self.last.get(session, 0) + 1:
            status = Status.OUT_OF_ORDER
        else:
            self.last[session] = number
            self.ran_in.append(session)
        caller = self.callers.get(session, b"")
        reply = reply_slot(SlotType.REPLY, 0, session, number, (9, 0), status, caller)
        asyncio.get_running_loop().call_soon(self.calls.take, SlotType.REPLY, reply)

    async def ask(self, caller, user="one address"):
        reply = await self.calls.user_command(7, 0, b"key", b"", caller, user)
        assert (reply.status, reply.body.rstrip(b"\0")) == (Status.OK, caller)

    async def lose_command(self):
        self.is_reachable = False
        lost = asyncio.create_task(self.ask(b"ann"))
        await asyncio.sleep(0)
        self.is_reachable = True
        return lost


def test_a_session_is_reused_only_for_its_own_caller():
    async def main():
        for callers in ([b"ann", b"bob", b"", b"ann"], [b"", b"ann", b"ann", b"bob"]):
            await asyncio.gather(*map(leader.ask, callers))

    leader = Leader()
    asyncio.run(main())
    assert sorted(leader.callers.values()) == [b"", b"ann", b"ann", b"bob"]


def test_idle_sessions_are_limited_and_then_closed(monkeypatch):
    async def main():
        await asyncio.gather(*(leader.ask(b"%d" % number) for number in range(10)))
        assert len(leader.callers) <= 3
        while leader.callers:
            await asyncio.sleep(0.001)

    monkeypatch.setattr(session_pool, "IDLE_MAX", 3)
    monkeypatch.setattr(session_pool, "CLOSE_IDLE_S", 0.01)
    leader = Leader()
    asyncio.run(asyncio.wait_for(main(), 60))


def test_the_session_of_an_abandoned_command_is_not_reused():
    async def main():
        await leader.ask(b"ann")
        lost = await leader.lose_command()
        lost.cancel()
        await asyncio.wait([lost])
        await leader.ask(b"ann")

    leader = Leader()
    asyncio.run(main())
    first, second = leader.ran_in
    assert first != second and [*leader.callers] == [second]


def test_a_command_whose_session_has_vanished_moves_to_another_unless_it_may_have_run():
    async def main():
        await leader.ask(b"ann")
        leader.callers.clear()
        await leader.ask(b"ann")
        lost = await leader.lose_command()
        leader.callers.clear()
        leader.last.clear()
        leader.calls.send_all()
        with pytest.raises(TimeoutError):
            await lost

    leader = Leader()
    asyncio.run(main())
    assert len(leader.ran_in) == 2


@pytest.mark.parametrize(("users", "shares"), [(1, 1), (100, SHARES)])
def test_a_user_has_one_share_and_a_crowd_has_a_few(users, shares):
    async def main():
        await asyncio.gather(*(leader.ask(b"", f"user {each % users}") for each in range(100)))

    leader = Leader()
    asyncio.run(main())
    assert len({session[:SHARE_BYTES] for session in leader.ran_in}) == shares


def test_a_session_that_was_idle_during_a_suspension_is_not_reused(monkeypatch):
    async def suspended():
        leader = Leader()
        await leader.ask(b"ann")
        later_s = time.time() + 3_600
        monkeypatch.setattr(time, "time", lambda: later_s)
        await leader.ask(b"ann")
        await leader.ask(b"ann")
        return leader.ran_in

    before, after, next_time = asyncio.run(suspended())
    assert before != after == next_time
