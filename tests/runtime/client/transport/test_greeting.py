"""Who is sent a token without TLS. tests/system/clients/test_tunnels.py does the same with real members."""

import pytest

from leftfold.runtime._native import lib
from leftfold.runtime.client.transport.greeting import Greeting, Trust
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol.member_proof import KEY_BYTES, KEYS_MAX, MemberKeys

TOKEN = "a-weak-token"
CLUSTER = b"c" * 16
WELCOME = frames.Welcome(1, CLUSTER, 0, 0, 1)


def roster(leader=1, address="b:1"):
    sent = frames.Roster(1, leader, 240, {1: "", 2: address})
    return frames.decode(sent.encode(1024))


def hear(trust, *heard, at=None):
    """Connect to a given address, or to the learned address `at`."""
    greeting = Greeting(CLUSTER, TOKEN, at, trust)
    greeting.begin()
    for frame in (WELCOME, *heard):
        greeting.answer(frame)
    return trust


def gets_token(trust, keys, token=TOKEN, serves="b:1"):
    """Whether a peer at the learned address b:1 does, if it has these keys and this token."""
    greeting = Greeting(CLUSTER, TOKEN, ("b", 1), trust)
    sent = greeting.begin()
    challenge = sent[frames.HELLO.size : -frames.PING.size]
    if proof := keys.answer(challenge, [token], serves):
        sent += greeting.answer(frames.Proof(proof))
    return TOKEN.encode() in sent


def test_a_proof_takes_the_key_the_token_and_the_address():
    member = MemberKeys.decode()
    trust = hear(Trust(), member.secret_for(TOKEN))
    assert gets_token(trust, member)
    assert not gets_token(trust, MemberKeys.decode())
    assert not gets_token(trust, member, token="another")
    assert not gets_token(trust, member, serves="c:1")


def test_a_secret_outlasts_the_member_that_gave_it():
    member = MemberKeys.decode()
    trust = hear(Trust(), member.secret_for(TOKEN))
    for _ in range(KEYS_MAX - 1):
        successor = MemberKeys.decode()
        assert successor.merge(member.encode()) and not successor.merge(member.encode())
        member = MemberKeys.decode(successor.encode())
    assert gets_token(trust, member)

    own = member.secret_for(TOKEN)
    member.merge(MemberKeys.decode().encode() + b"cut off")
    assert len(member.encode()) == KEYS_MAX * KEY_BYTES and member.secret_for(TOKEN) == own


def test_a_peer_that_only_welcomes_the_client_teaches_it_nothing():
    stranger = MemberKeys.decode()
    trust = Trust()
    hear(trust, stranger.secret_for(TOKEN), roster(), at=("b", 1))
    assert not gets_token(trust, stranger)


def test_no_proof_counts_before_there_is_a_secret():
    greeting = Greeting(CLUSTER, TOKEN, ("b", 1))
    greeting.begin()
    with pytest.raises(frames.ProtocolError, match="has not proved"):
        greeting.answer(frames.Proof(b""))


def test_only_a_member_with_a_leader_replaces_the_secret():
    first = MemberKeys.decode()
    second = MemberKeys.decode()
    trust = hear(Trust(), first.secret_for(TOKEN))
    assert gets_token(hear(trust, second.secret_for(TOKEN), roster(leader=0)), first)
    assert gets_token(hear(trust, second.secret_for(TOKEN), roster()), second)


def test_c_and_python_agree_on_the_flag():
    assert frames.READS_SECRET == lib.WIRE_READS_SECRET
