"""The acceptor's session with the cluster expires while no member is there, or while its machine is
paused. The next Logon is answered all the same."""

import pytest
from fix_desk import app
from fix_engines.acceptors import acceptor
from fix_engines.peers import SocketPeer
from harnesses.scripted_replicas import ScriptedCluster
from processes.replica import wait_until

from leftfold.actors.protocol.slot_layout import HEADER, SlotType

pytestmark = pytest.mark.campaign


def forget_sessions(cluster):
    sessions = cluster.fold.machine.state.sessions
    cluster.do(lambda: [sessions.close(session.id) for session in list(sessions)])


def has_got_a_command(replica):
    return any(HEADER.unpack_from(frame)[1] == SlotType.COMMAND for frame in list(replica.asked))


@pytest.mark.later_cases_long
@pytest.mark.parametrize("are_wills_in_doubt", [False, True])
def test_the_first_logons_after_an_expiry_are_answered_and_leave_wills(
    tmp_path, are_wills_in_doubt
):
    with ScriptedCluster(app, 1) as cluster:
        cluster.do(cluster.fold.start_term)
        leader = cluster.leader
        with acceptor(tmp_path, cluster.text, "--grace-s", 3_600) as running:
            with SocketPeer(running.port, name="EVENING") as evening:
                assert evening.log_on()[35] == "A"
            running.wait_for("logout")
            forget_sessions(cluster)
            leader.asked.clear()
            leader.handles_requests = not are_wills_in_doubt

            with (
                SocketPeer(running.port, name="ONE") as one,
                SocketPeer(running.port, name="TWO") as two,
            ):
                for member in (one, two):
                    member.send("A", "98=0|108=0|")
                if are_wills_in_doubt:
                    wait_until(lambda: has_got_a_command(leader), "a will has been sent")
                    leader.handles_requests = True
                    leader.hang_up()

                assert one.next(35) == two.next(35) == ("A",)
                owners = cluster.fold.machine.state.wills.by_owner.values()
                assert {b"ONE", b"TWO"} <= {owner.commands[0].key for owner in owners}
                assert running.events("warning") == []
