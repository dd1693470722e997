"""The snapshot child sends a valid file, and logic is unaffected however the child exits."""

import os
import signal
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from processes.replica import wait_until

from leftfold.actors import App, Command, Context, actor, handler, message
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.protocol.slot_layout import COMMAND, SlotType, padded
from leftfold.runtime.logic.forked_child import EXIT_DONE, ForkedChild
from leftfold.runtime.logic.snapshot_child import EXIT_NOT_ENCODABLE, SnapshotChild
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.snapshot_file import check, contents

pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")

SESSION = bytes(range(16))


@message(id=30)
class Put(Command[None]):
    """Set the text."""

    text: str


@message(id=31)
class Spoil(Command[None]):
    """Put a value into the state that no snapshot can encode."""


@actor(id=3, key=str)
class Box:
    """Holds a string, or a value that no snapshot can encode."""

    text: str = ""

    @handler
    def put(self, command: Put, context: Context) -> None:
        self.text = command.text

    @handler
    def spoil(self, command: Spoil, context: Context) -> None:
        self.text = object()  # type: ignore[assignment]


app = App(actors=[Box], name="boxes")


class Owner:
    cluster_id = bytes(16)
    replica_id = 1


@pytest.fixture
def sockets() -> Iterator[tuple[socket.socket, socket.socket]]:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with ours, theirs:
        yield ours, theirs


def machine_with(*commands: tuple[int, str, Command[None]]) -> Machine:
    """A machine that has applied one entry with these commands of one session."""
    machine = Machine(app)
    run = COMMAND.pack(40, SlotType.OPEN, 0, SESSION, 0, 0, 0, 0)
    for request, (id, key, command) in enumerate(commands, 1):
        body = key.encode() + msgspec.msgpack.encode(command)
        run += padded(
            COMMAND.pack(
                40 + len(body), SlotType.COMMAND, id, SESSION, request, request, len(key), 0
            )
            + body
        )
    machine.apply(1, 1000, 0, run, outputs=Outputs())
    return machine


def begin(child: SnapshotChild, machine: Machine, reported: list[bytes]) -> str | None:
    return child.begin(
        machine, slots.TakeSnapshot(machine.state.index, 3, 0, b"us"), reported.append
    )


def packets(journal: socket.socket) -> list[tuple[int, int, bytes]]:
    """Read packets up to the one that ends a file, as (index, kind, data)."""
    received: list[tuple[int, int, bytes]] = []
    while not received or received[-1][1] == slots.PACKET_DATA:
        packet = journal.recv(slots.PACKET_BYTES_MAX + 1)
        assert len(packet) <= slots.PACKET_BYTES_MAX
        index, kind, zero = slots.PACKET.unpack_from(packet)
        assert zero == 0
        received.append((index, kind, packet[slots.PACKET.size :]))
    return received


def ended(child: SnapshotChild) -> int:
    status = wait_until(
        lambda: [code for code in (child.ended(),) if code is not None], "the child exits"
    )
    return status[0]


@pytest.mark.long
def test_the_child_sends_the_file_while_the_machine_continues(
    sockets: tuple[socket.socket, socket.socket], tmp_path: Path
) -> None:
    """The file exceeds the socket buffer, so the child is still writing when the state changes."""
    ours, journal = sockets
    puts = [(30, f"key {number}", Put(text=os.urandom(20_000).hex())) for number in range(100)]
    machine = machine_with(*puts)
    digest = machine.state_digest()
    child, reported = (
        SnapshotChild(ours, Owner(), "a build", ForkedChild("leftfold: snapshot test")),
        [],
    )

    assert begin(child, machine, reported) is None
    machine.apply(2, 2000, 2, b"", outputs=Outputs())
    assert child.ended() is None, "it waits for the journal"
    sent = packets(journal)

    assert ended(child) == EXIT_DONE
    assert child.ended() is None, "the exit is reported once"
    (slot,) = (slot for _, _, slot in slots.slots_of(memoryview(reported[0])))
    assert slots.unpack_snapshot_begun(slot)[0] == 1
    assert {index for index, _, _ in sent} == {1}
    assert [kind for _, kind, _ in sent[:-1]] == [slots.PACKET_DATA] * (len(sent) - 1)
    path = tmp_path / "sent"
    path.write_bytes(b"".join(data for _, _, data in sent))
    header = check(path)
    assert (header.index, header.term, header.time_ns) == (1, 3, 1000)
    assert (header.build, header.membership) == ("a build", b"us")
    restored = Machine.restore(app, None, 0, contents(path))
    assert restored.state_digest() == digest
    assert restored.state.index == 1


@pytest.mark.long
def test_unencodable_state_is_reported_and_the_snapshot_fails(
    sockets: tuple[socket.socket, socket.socket],
) -> None:
    ours, journal = sockets
    machine = machine_with((30, "good", Put(text="x")), (31, "bad", Spoil()))
    child = SnapshotChild(ours, Owner(), "a build", ForkedChild("leftfold: snapshot test"))

    assert begin(child, machine, []) is None

    kind, reason = packets(journal)[-1][1:]
    assert kind == slots.PACKET_FAILED
    assert b"Box" in reason and b"bad" in reason
    assert ended(child) == EXIT_NOT_ENCODABLE


@pytest.mark.campaign
def test_only_one_child_runs_at_a_time_and_a_kill_is_reported(
    sockets: tuple[socket.socket, socket.socket],
) -> None:
    ours, journal = sockets
    machine = machine_with(
        *[(30, f"{number}", Put(text=os.urandom(9000).hex())) for number in range(100)]
    )
    child = SnapshotChild(ours, Owner(), "a build", ForkedChild("leftfold: snapshot test"))
    assert begin(child, machine, []) is None

    assert begin(child, machine, []) == "the snapshot of entry 1 is being written"
    os.kill(child.pid, signal.SIGKILL)

    assert ended(child) == slots.ENDED_BY_SIGNAL
    assert begin(child, machine, []) is None
    os.kill(child.pid, signal.SIGKILL)
    assert ended(child) == slots.ENDED_BY_SIGNAL
    journal.close()


@pytest.mark.long
def test_the_child_keeps_no_descriptor_except_its_socket(
    sockets: tuple[socket.socket, socket.socket], tmp_path: Path
) -> None:
    """The child must not keep the directory lock or the supervisor's pipe open after logic
    exits."""
    ours, journal = sockets
    machine = machine_with(
        *[(30, f"{number}", Put(text=os.urandom(9000).hex())) for number in range(100)]
    )
    child = SnapshotChild(ours, Owner(), "a build", ForkedChild("leftfold: snapshot test"))
    with (tmp_path / "lock").open("w") as lock:
        os.set_inheritable(lock.fileno(), True)
        assert begin(child, machine, []) is None
        journal.recv(struct.calcsize("<QII"))  # It is sending, so it has closed its copies.
        kept = {os.readlink(entry) for entry in Path(f"/proc/{child.pid}/fd").iterdir()}
    os.kill(child.pid, signal.SIGKILL)
    ended(child)

    assert str(tmp_path / "lock") not in kept
    assert len([name for name in kept if name.startswith("socket:")]) <= 1 + len(
        [name for name in map(_link, (0, 1, 2)) if name.startswith("socket:")]
    )


def _link(descriptor: int) -> str:
    return os.readlink(f"/proc/self/fd/{descriptor}")


@pytest.mark.long
def test_the_child_exits_when_the_journal_is_gone(
    sockets: tuple[socket.socket, socket.socket],
) -> None:
    ours, journal = sockets
    journal.close()
    child = SnapshotChild(ours, Owner(), "a build", ForkedChild("leftfold: snapshot test"))

    assert begin(child, machine_with((30, "a", Put(text="x"))), []) is None

    assert ended(child) not in (EXIT_DONE, slots.ENDED_BY_SIGNAL)
