"""Under cluster version 9, a returned post and the state of streams are as release 0.4.0 wrote them."""

import msgspec
from sharded_shop import Account, app

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.snapshot.format import decode_streams
from leftfold.testing import Folded, carry

SENDERS_STREAMS = bytes.fromhex(
    "85ac636c75737465725f6e616d65a0a9666f72676f7474656e00a5686f6c647381ad706f73747320746f20776573"
    "7487aa6167655f6d61785f6e73cf0002260ff9290000a962797465735f6d6178ce10000000a764726f70706564a0"
    "a8706f736974696f6e93030000aa72656e657765645f6e7300a873696e6b5f656e64c0a5737461727493030000a7"
    "73656e6465727381a47765737494cf17979cfe362a0000030001a7736f757263657381a47765737487a863686563"
    "6b73756d00ac646561645f6c65747465727390a8706f736974696f6ea131a8726570656174656400a87265747572"
    "6e656400a97365745f617369646500a574616b656e01"
)
RECEIVERS_OUTPUTS_DIGEST = 3437624846


def test_a_post_returns_with_the_same_bytes():
    east, west = Folded(app, rules=9), Folded(app, rules=9)
    east.at(Account, "east/ann").wire("west/nobody", 5)
    east.apply(EntryKind.TERM_START, b"")
    carry({"east": east, "west": west})

    assert west.machine.digest == RECEIVERS_OUTPUTS_DIGEST
    assert msgspec.msgpack.encode(east.machine.state.streams) == SENDERS_STREAMS
    assert decode_streams(SENDERS_STREAMS) == east.machine.state.streams
