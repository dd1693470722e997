"""The messages between the processes of a replica: functions that pack and unpack them.

A message is a slot: u32 length, u16 type, u16 tag, then the fields of its type, little-endian, and
padded to 8 bytes in rings and entries. It has the same bytes on a socket, in a ring, in a log entry
and in the journal. So the gateway copies a client's frame once, consensus makes all frames in the
ring `ingress` the body of one entry without decoding them, and the journal writes the entry to disk
straight from its ring.

slots.h defines the types, and this module gathers the files that pack them. The messages that
clients and actors use too are in actors/protocol/slot_layout.py.
"""

from .control_slots import *
from .log_slots import *
from .peer_slots import *
from .recovered_slots import *
from .slot_types import *
from .snapshot_slots import *
