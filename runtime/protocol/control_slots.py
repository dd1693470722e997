"""The CONTROL slot, which carries an operator's request from the gateway to consensus.

The *gateway* is the process that owns the replica's sockets. *Consensus* is the process that runs
Raft. A *slot* is one message in a ring, the shared-memory queue between two processes.
runtime/consensus/admin/admin_requests.py executes the requests.
"""

import struct

from attrs import frozen

from .._native import lib
from .slot_types import (
    CONTROL,
    with_padding,
)

CONTROL_SNAPSHOT = lib.CONTROL_SNAPSHOT
CONTROL_TRANSFER = lib.CONTROL_TRANSFER
CONTROL_MEMBERS = lib.CONTROL_MEMBERS
CONTROL_STATUS = lib.CONTROL_STATUS
CONTROL_UPGRADE = lib.CONTROL_UPGRADE
CONTROL_SKIP = lib.CONTROL_SKIP
"""The tags of CONTROL: the operator's request."""


_CONTROL = struct.Struct("<IHH16sQIHH")


@frozen
class Control:
    """An operator's request to consensus; `body` is JSON."""

    operation: int
    session: bytes
    request: int
    body: bytes


def pack_control(control: Control) -> bytes:
    """Return the CONTROL slot, padded."""
    length = _CONTROL.size + len(control.body)
    fields = (control.operation, control.session, control.request, 0, 0, 0)
    return with_padding(_CONTROL.pack(length, CONTROL, *fields) + control.body)


def unpack_control(slot: memoryview) -> Control:
    """Read a CONTROL slot."""
    length, _, operation, session, request, _, key_bytes, _ = _CONTROL.unpack_from(slot)
    return Control(operation, session, request, bytes(slot[_CONTROL.size + key_bytes : length]))
