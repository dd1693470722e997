"""A replica whose results differ from the others', or from its own past, is found out: the actor is
quarantined, or the replica takes a peer's state, and everything else continues."""

import contextlib
import json
import re
from unittest import mock

import pytest
from attrs import evolve
from simulated_cluster import SECOND, Cluster, build_of
from simulated_cluster.trials.trial import REAL_LIMITS

from leftfold import Quarantined
from leftfold.actors.protocol.slot_layout import COMMAND
from leftfold.runtime.consensus import state_repair
from leftfold.runtime.consensus.divergence.check_timer import PATIENCE_NS_MIN
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.slots import slots_of
from leftfold.runtime.replica import acknowledged
from leftfold.tools.commands import quarantined as command
from leftfold.tools.history.log_reader import open_history

WALKERS = build_of("""
import sys
from leftfold import Actor, App, command

class Walker(Actor[str]):
    steps: int = 0
    hidden: int = 0
    load: list[bytes] = []

    @command
    def carry(self, load: bytes) -> None:
        self.load.append(load)

    @command
    def step(self) -> int:
        host = sys.modules["simulated_cluster.interpreter"].host
        self.steps += 1 + host.get("stray", "").count(self.key)
        self.hidden += "drift" in host
        return self.steps

app = App(actors=[Walker])
""")
STEP = WALKERS.Walker.step()


@pytest.fixture
def cluster():
    with Cluster(WALKERS, idle_digest_ms=1) as running:
        running.checks.compares_digests = False
        yield running


def quarantine_of(cluster, key):
    """Run until this actor is quarantined on all replicas, and return the reason."""
    cluster.run_until(lambda: all(r.machine.state.quarantined for r in cluster), "a quarantine", 60)
    with pytest.raises(Quarantined) as raised:
        cluster.ask(key, STEP)
    cluster.run(1)
    cluster.converge(*cluster)
    return str(raised.value)


def keys_in(replica, index):
    """The keys of the commands in this entry, in the order of the log."""
    [(_, body)] = open_history(replica.directory).entries(index, index)
    return [
        bytes(slot[COMMAND.size :][: COMMAND.unpack_from(slot)[6]])
        for _, _, slot in slots_of(memoryview(body))
    ]


@pytest.mark.later_cases_long
@pytest.mark.parametrize("wrong", ["follower", "leader", "all"])
def test_a_wrong_output_quarantines_only_its_actor(cluster, wrong):
    """It is in the middle of an entry. If no two replicas agree, the leader's state wins."""

    async def step(keys):
        return await client.ask_many([(key, STEP) for key in keys])

    client = cluster.open_client()
    assert cluster.complete(step("abcdefg")) == [1] * 7
    cluster.converge()
    strays = {"follower": cluster.followers()[:1], "leader": [cluster.leader()], "all": cluster}
    for replica in strays[wrong]:
        replica.host["stray"] = "d" * replica.id
    assert cluster.complete(step("abcdefg"))[:3] == [2] * 3

    reason = quarantine_of(cluster, "d")
    (index,) = re.findall(r"Walker\.step at index (\d+), ordinal 3: \S+ had", reason)
    assert keys_in(cluster[1], int(index))[3] == b"d"
    assert cluster.complete(step("abcefg")) == [3] * 6
    cluster.converge()
    assert len(cluster.running) == 3


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("role", ["follower", "leader"])
def test_a_wrong_state_without_a_wrong_output_is_found_at_the_next_snapshot(cluster, role):
    """One replica has restored its own snapshot, which must not count as a difference."""
    cluster.ask("a", STEP)
    leader, (follower, restored) = cluster.leader(), cluster.followers()
    cluster.snapshot(restored)
    restored.kill()
    cluster.restart(restored)
    cluster.snapshot(leader)
    cluster.run(1)
    assert not leader.machine.state.quarantined

    (leader if role == "leader" else follower).host["drift"] = True
    cluster.ask("a", STEP)
    cluster.snapshot(leader)

    assert "its state differed between the replicas" in quarantine_of(cluster, "a")
    assert cluster.ask("b", STEP) == 1


@pytest.mark.campaign
def test_a_wrong_output_is_found_even_if_that_replica_leads_afterwards(cluster):
    """The old leader's logic is paused, so it has not compared the entry when it hands over."""
    client, leader, wrong = cluster.open_client(), cluster.leader(), cluster.followers()[0]
    cluster.complete(client.ask("d", STEP))
    cluster.run(1)
    wrong.host["stray"], before = "d", wrong.applied
    leader.pause("logic")
    pending = cluster.spawn(client.ask("d", STEP))
    cluster.run_until(lambda: wrong.applied > before)
    cluster.transfer(wrong)
    leader.resume()
    cluster.complete(pending)

    assert "had different results" in quarantine_of(cluster, "d")


@pytest.mark.campaign
def test_a_wrong_state_is_found_although_a_follower_was_busy_at_the_snapshot(cluster):
    cluster.ask("a", STEP)
    leader, busy = cluster.leader(), cluster.followers()[0]
    busy.holds_children = True
    cluster.snapshot(leader)
    cluster.run_until(lambda: busy.logic.digest_child.pid, "the follower computes its digest")

    busy.host["drift"] = True
    cluster.ask("a", STEP)
    cluster.snapshot(leader)
    cluster.run(0.5)
    busy.holds_children = False

    assert "its state differed between the replicas" in quarantine_of(cluster, "a")


@pytest.mark.campaign
def test_the_actor_is_found_although_a_followers_table_is_late(cluster):
    leader, slow = cluster.leader(), cluster.followers()[0]
    slow.host["drift"] = True
    cluster.ask("a", STEP)
    cluster.control(leader, "snapshot")
    cluster.run_until(lambda: slow.logic.digest_child.group, "the follower computes a table")
    slow.holds_children = True
    cluster.run(PATIENCE_NS_MIN / SECOND + 2)
    slow.holds_children = False

    assert "its state differed between the replicas" in quarantine_of(cluster, "a")


@pytest.mark.campaign
def test_a_member_that_was_down_checks_the_last_command_too(cluster):
    (absent := cluster.followers()[0]).kill()
    cluster.ask("a", STEP)
    cluster.run(1)  # The idle leader records its digest.
    absent.host["stray"] = "a"
    absent.start()
    cluster.wait_until_ready(absent)

    assert absent.said("now produces different results") and absent.said("Restarting from")
    cluster.converge()
    assert not absent.machine.state.quarantined


@pytest.mark.long
def test_members_that_all_differ_stop_until_one_accepts(cluster):
    cluster.ask("a", STEP)
    cluster.converge()
    for replica in cluster:
        replica.kill()
        replica.host["stray"] = "a"
    first, second, third = cluster
    first.start()
    second.start()
    cluster.run_until(lambda: first.state == second.state == "failed", "both stop")
    (entry,) = re.findall(r"start one replica with --accept-difference (\d+)", first.failure)

    first.start(accept_difference=int(entry))
    second.start()
    third.start()
    cluster.converge()
    assert cluster.ask("a", STEP) == 4


def test_a_leader_whose_replay_differs_takes_a_peers_snapshot(monkeypatch):
    """The snapshot has several parts."""
    stored = mock.Mock(wraps=state_repair.pack_store_chunk)
    monkeypatch.setattr(state_repair, "pack_store_chunk", stored)
    with Cluster(WALKERS, idle_digest_ms=1) as cluster:
        cluster.checks.compares_digests = False
        for _ in range(8):
            cluster.ask("a", WALKERS.Walker.carry(cluster.rng.randbytes(12_000)))
            cluster.ask("a", STEP)
        cluster.run(0.1)
        (changed := cluster.leader()).kill()
        (changed.directory / acknowledged.NAME).unlink()  # Its digests are in the log.
        changed.host["stray"] = "a"
        changed.start()
        cluster.converge()

        assert changed.said("for 'a') now produces different results")
        assert len(changed.said("Restarting from")) == 1 and stored.call_count > 1
        changed.host.clear()
        assert cluster.ask("a", STEP) == 9
        assert not any(replica.machine.state.quarantined for replica in cluster)


@pytest.mark.campaign
def test_an_operator_releases_or_deletes_a_quarantined_actor(cluster, capsys, monkeypatch):
    def listed():
        capsys.readouterr()
        command.quarantined(connect="simulated", json=True)
        rows = json.loads(capsys.readouterr().out)["quarantined"]
        return sorted((row["key"], row["code"]) for row in rows)

    monkeypatch.setattr(command, "system_client", lambda _: contextlib.nullcontext(cluster))
    for key in ("ann", "bob"):
        cluster.ask(key, STEP)
        cluster.converge()
        cluster.followers()[0].host["stray"] = key
        cluster.ask(key, STEP)
        cluster.run(1)
        assert (key, "A107") in listed()
        cluster.run(1)
        *_, last = (each for each in cluster.leader().reports if "quarantined" in each)
        assert {each["code"] for each in last["quarantined"]["newest"]} == {"A107"}
    cluster.followers()[0].host.clear()

    command.quarantined("Walker", "ann", connect="simulated", release=True)
    assert listed() == [("bob", "A107")]
    command.quarantined("Walker", connect="simulated", delete=True)
    assert [cluster.ask(key, STEP) for key in ("ann", "bob")] == [3, 1]
    with pytest.raises(OperatorError, match="No such actor is quarantined"):
        command.quarantined("Walker", "ann", connect="simulated", release=True)
    cluster.converge()


@pytest.mark.long
def test_a_hidden_difference_is_found_soon_while_the_libraries_differ(cluster):
    bumped = cluster.followers()[0]
    bumped.installation = evolve(bumped.installation, libraries="0000000b")
    bumped.host["drift"] = True
    cluster.restart(bumped)
    cluster.run(3)
    cluster.ask("ann", STEP)
    cluster.run_until(lambda: all(r.machine.state.quarantined for r in cluster), "a quarantine", 5)
    assert not cluster.leader().counter("snapshot_index")


@pytest.mark.campaign
def test_replicas_agree_again_on_an_actor_that_holds_the_largest_message():
    with Cluster(WALKERS, idle_digest_ms=1, limits=REAL_LIMITS) as cluster:
        cluster.checks.compares_digests = False
        cluster.ask("a", WALKERS.Walker.carry(bytes((256 << 10) - 16)))
        cluster.followers()[0].host["stray"] = "a"
        assert cluster.ask("a", STEP) == 1
        quarantine_of(cluster, "a")
        assert len({replica.machine.state_digest() for replica in cluster}) == 1
