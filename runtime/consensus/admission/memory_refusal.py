"""Decides which commands a leader still takes while memory is full (memory_room.py), so that users
can free memory again.

A *build* is one version of the app's code. An *exporter* copies the cluster's events to another
system, and an *imported* message comes from one. An *effect* is a call to the outside world, which
a worker makes for the app.

The leader takes the app's commands that are marked `frees=True`, unless an exporter has to catch up
first, and the built-in cache's commands that delete. An imported message counts as the command that
it contains.

It takes leftfold's own requests: sessions, effects' results, exporters' positions and operators'
changes. It also takes the empty commands with which clients use up the number of a refused command,
or fetch its stored reply.

It takes *posts*, which are messages from the actors of other clusters, for as long as they use
little memory, because two full clusters may each free memory only when the other has answered.

It refuses the rest. This file looks at each command in Python, but only while memory is full.
"""

from functools import cache

import msgspec
from attrs import frozen

from ....actors.machine.requests.system import DECODERS, inner_command
from ....actors.protocol.slot_layout import COMMAND, SlotType
from ....actors.system_messages import operator_requests, system_requests, web_requests
from ...protocol import slots
from ...protocol.build_slots import ActiveBuild

IMPORTS = (system_requests.ImportMessage, system_requests.RetryDeadLetter)
FOR_CLIENTS = (web_requests.RunOnce, operator_requests.AskAs)
"""The system requests that wrap a client's command, and are treated like that command."""
DELETING = frozenset(
    b"DEL UNLINK GETDEL HDEL FLUSHDB FLUSHALL EXPIRE PEXPIRE EXPIREAT PEXPIREAT".split()
)
FRAMING = frozenset((b"EXEC", b"WATCH", b"UNWATCH"))
"""The cache's commands that only delimit a transaction."""


class _Execute(msgspec.Struct):
    commands: list[list[bytes]]


_decode_execute = msgspec.msgpack.Decoder(_Execute).decode


@frozen
class Run:
    """Consecutive *slots*, and their number. A slot is one request, padded to a multiple of 8
    bytes."""

    body: bytes
    count: int


def sort_out(body: bytes, build: ActiveBuild, *, takes_posts: bool = False) -> tuple[Run, Run]:
    """Split the body of an entry into what is taken and what is refused, each in its order."""
    taken: list[bytes] = []
    refused: list[bytes] = []
    for kind, _, slot in slots.slots_of(memoryview(body)):
        is_taken = kind != SlotType.COMMAND or _is_taken(slot, build, takes_posts=takes_posts)
        padded = bytes(slot) + bytes(-len(slot) % 8)
        if is_taken:
            taken.append(padded)
        else:
            refused.append(padded)
    return Run(b"".join(taken), len(taken)), Run(b"".join(refused), len(refused))


@cache
def _harmless(reads: str) -> frozenset[bytes]:
    """Return the cache's commands that use no more memory. A pipeline or a transaction is taken
    only if it consists of these."""
    return DELETING | FRAMING | frozenset(reads.encode().split())


def _holds_post(version: int, body: bytes) -> bool:
    try:
        return DECODERS[version](body).post is not None
    except ValueError, RecursionError:
        return False


def _is_taken(slot: memoryview, build: ActiveBuild, *, takes_posts: bool) -> bool:
    """Return whether a command is accepted although memory is full."""
    _, _, message_id, _, _, _, key_bytes, version = COMMAND.unpack_from(slot)
    body = slot[COMMAND.size + key_bytes :]
    # In leftfold's own (system) requests, the version field holds the number of the request.
    if message_id == system_requests.SYSTEM:
        request = system_requests.REQUESTS.get(version)
        if request not in FOR_CLIENTS + IMPORTS:
            return True
        if takes_posts and request in IMPORTS and _holds_post(version, bytes(body)):
            return True
        # The request wraps a command of the app, and that command decides.
        inner = inner_command(message_id, version, bytes(body), build.frees_by_name)
        if inner is None:
            return False
        is_empty = not inner.message_id and not inner.body
        return is_empty or inner.message_id in build.frees
    if message_id == build.cache_id:
        try:
            commands = _decode_execute(body).commands
        except msgspec.MsgspecError, ValueError, RecursionError:
            return False
        harmless = _harmless(build.cache_reads)
        return all(words and words[0] in harmless for words in commands)
    return message_id in build.frees
