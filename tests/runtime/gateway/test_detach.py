"""One connection can carry any number of sessions in turn, if it detaches those that have left."""

from harnesses.socketless_connections import SocketlessConnections, session_id

from leftfold.actors.protocol.slot_layout import SlotType, Status, reply_slot
from leftfold.runtime.protocol import client_frames as frames


def test_only_its_own_connection_frees_a_route():
    gateway = SocketlessConnections(sessions_max=1)
    own, other = gateway.open(), gateway.open()
    for id in map(session_id, range(1, 4)):
        gateway.feed(own, frames.open_session(id))
        gateway.feed(other, frames.detach(id))
        gateway.deliver(reply := reply_slot(SlotType.REPLY, 0, id, 0, (1, 0), Status.OK, b""))
        assert gateway.take(own).endswith(reply)
        gateway.feed(own, frames.detach(id))
