"""The leader activates a new build once all voters offer it, and tells the operator which voters it
is waiting for."""

from types import SimpleNamespace
from typing import Any, cast

from attrs import evolve
from harnesses.consensus_rings import ConsensusRings

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.raft import Role
from leftfold.runtime.consensus.admin.admin_requests import AdminRequests
from leftfold.runtime.consensus.upgrades import DIFFERENT_NS, Upgrades
from leftfold.runtime.protocol.build_names import Build
from leftfold.runtime.protocol.build_offer import BuildOffer
from leftfold.runtime.protocol.build_slots import ActiveBuild, pack_active_build
from leftfold.runtime.protocol.slots import (
    CONTROL_UPGRADE,
    PEERS,
    Control,
    pack_persisted,
    unpack_peers,
)

OLD = BuildOffer(Build(("old", "0123456789abcdef leftfold-0.1.0 python-3.11")), 17, True)
NEW = BuildOffer(Build(("new",)), 17, True)
OTHER = BuildOffer(Build(("other",)), 17, True)


class Leader:
    """Replica 1 of three, whose build `old` is active."""

    def __init__(self, own: BuildOffer, *others: BuildOffer | None) -> None:
        self.raft: Any = SimpleNamespace(id=1, applied_index=10, membership=None)
        self.raft.membership = SimpleNamespace(electors=frozenset(range(1, 2 + len(others))))
        self.offers = {id: offer for id, offer in enumerate(others, 2) if offer is not None}
        self.notices: list[str] = []
        record = BuildRecord(own.build.text, own.rules, b"sources")
        self.upgrades = Upgrades(
            self.raft, record, self.offers, lambda fields: self.notices.append(fields["notice"])
        )
        self.upgrades.active = ActiveBuild(OLD.build.text, 17, has_previous=True, previous_rules=17)

    def due(self, now_ns: int = 1) -> BuildRecord | None:
        body = self.upgrades.due(now_ns)
        return None if body is None else BuildRecord.read(body)

    def notices_after_waiting(self) -> list[str]:
        """The notices to the operator after enough time for a rolling restart."""
        for now_ns in (1, DIFFERENT_NS, DIFFERENT_NS + 1, 3 * DIFFERENT_NS):
            assert self.due(now_ns) is None
        return self.notices


def test_nothing_is_due_while_all_voters_offer_the_active_build() -> None:
    leader = Leader(OLD, OLD, evolve(OLD, build=Build(("a later name", *OLD.build.names))))

    assert leader.due() is None and leader.notices_after_waiting() == []


def test_new_data_files_are_due_once_all_voters_have_the_same() -> None:
    first, second = (evolve(OLD, build=OLD.build.with_data(files)) for files in "ab")
    assert Leader(first, first, second).due() is None

    leader = Leader(first, first, first)
    assert leader.due() == leader.upgrades.offered
    leader.upgrades.active = ActiveBuild(first.build.text, 17)
    assert leader.due() is None


def test_a_build_is_due_as_soon_as_all_voters_offer_it() -> None:
    leader = Leader(NEW, NEW, OLD)
    assert leader.due() is None
    leader.offers[3] = NEW

    assert leader.due() == BuildRecord("new", 17, b"sources")
    assert not leader.notices


def test_no_second_upgrade_is_proposed_while_one_is_pending() -> None:
    leader = Leader(NEW, NEW, NEW)
    leader.upgrades.proposed = 11
    assert leader.due() is None
    assert "just now" in leader.upgrades.refusal(back=True)
    leader.raft.applied_index = 11
    assert leader.due() is not None, "the entry was lost or replaced"


def test_an_unreachable_voter_is_waited_for_and_named() -> None:
    leader = Leader(NEW, NEW, None)

    (notice,) = leader.notices_after_waiting()
    assert notice == (
        "Build old of the app stays active until all voters are started with the same new one: "
        "replica 1 has build new, replica 2 has build new, replica 3 is unreachable."
    )


def test_a_build_that_was_rolled_back_is_not_said_to_be_awaited() -> None:
    leader = Leader(OLD, NEW, OLD)
    leader.upgrades.active = evolve(leader.upgrades.active, withdrawn="new")

    (notice,) = leader.notices_after_waiting()
    assert notice.startswith("Build old of the app is active, and new was rolled back")


def test_an_unreachable_voter_is_not_reported_if_no_upgrade_is_pending() -> None:
    assert Leader(OLD, OLD, None).notices_after_waiting() == []


def test_two_different_new_builds_are_reported_once() -> None:
    leader = Leader(NEW, OTHER, NEW)
    (notice,) = leader.notices_after_waiting()
    assert "replica 2 has build other" in notice

    leader.offers[2] = NEW
    assert leader.due() is not None
    leader.offers[2] = OTHER
    assert len(leader.notices_after_waiting()) == 2, "a new disagreement is reported again"


def test_a_rolled_back_or_refused_build_is_not_proposed_again() -> None:
    for field in ("withdrawn", "refused"):
        leader = Leader(NEW, NEW, NEW)
        leader.upgrades.active = evolve(leader.upgrades.active, **{field: "new"})
        assert leader.due() is None and not leader.notices
        assert leader.upgrades.at_term_start(is_alone=False) is None
        leader.upgrades.offered = BuildRecord("a later leftfold's name\nnew", 17, b"sources")
        assert leader.due() is None
        leader.upgrades.offered = BuildRecord("new", 17, b"sources")

        assert leader.upgrades.refusal(back=False) == "", "an operator may still activate it"
        assert BuildRecord.read(leader.upgrades.now()) == BuildRecord("new", 17, b"sources")


def test_a_newer_cluster_version_takes_effect_once_the_last_voter_supports_it() -> None:
    newer = evolve(OLD, rules=18)
    leader = Leader(newer, evolve(OLD, rules=18), OLD)
    assert leader.due() is None
    leader.offers[3] = newer

    assert leader.due() == BuildRecord(OLD.build.text, 18, b"sources")
    leader.upgrades.active = evolve(leader.upgrades.active, rules=18)
    assert leader.due() is None


def test_the_first_entry_of_a_term_names_the_build_that_it_activates() -> None:
    assert Leader(OLD, OLD).upgrades.at_term_start(is_alone=False) is None
    assert Leader(NEW, OLD).upgrades.at_term_start(is_alone=False) is None
    for leader, is_alone in ((Leader(NEW, NEW), False), (Leader(NEW), True), (Leader(OLD), True)):
        body = leader.upgrades.at_term_start(is_alone=is_alone)
        assert body == leader.upgrades.record(17)


def test_a_refused_upgrade_gives_the_reason() -> None:
    leader = Leader(NEW, OLD, None)
    assert leader.upgrades.refusal(back=False) == (
        "The voters do not offer the same build: replica 1 has build new, replica 2 has build old, "
        "replica 3 is unreachable."
    )
    assert leader.upgrades.refusal(back=True) == ""
    gone = evolve(leader.upgrades.active, no_way_back="Install it.")
    leader.upgrades.active = gone
    assert leader.upgrades.refusal(back=True) == "Install it."
    leader.upgrades.active = evolve(gone, previous_rules=5)
    assert "would return to cluster version 5" in leader.upgrades.refusal(back=True)
    leader.upgrades.active = ActiveBuild("old", 17)
    assert "does not have the sources of an earlier build" in leader.upgrades.refusal(back=True)
    leader.upgrades.active = ActiveBuild("old", 17, withdrawn="new")
    assert "Build new has already been rolled back" in leader.upgrades.refusal(back=True)


def test_members_that_do_not_vote_are_not_waited_for() -> None:
    leader = Leader(NEW, NEW)
    leader.offers[9] = OLD

    assert leader.due() is not None and list(leader.upgrades.offers_of_voters()) == [1, 2]


def test_a_new_leader_decides_only_after_applying_its_predecessors_entries(tmp_path) -> None:
    """An operator may have rolled the new build back, in an entry that logic has not applied
    yet."""
    rings = ConsensusRings(tmp_path / "replica", members=1)
    try:
        for _ in range(9):
            rings.clock.now_ns += 1_000_000_000
            rings.shell.work()
            durable = rings.shell.journal.handed_bytes
            rings.take("persist")
            assert rings.put("persisted", pack_persisted(1, 0, durable))
        assert rings.shell.lifecycle.leader
        upgrades = rings.shell.upgrades
        upgrades.offered = BuildRecord("new", 17, b"sources")
        upgrades.active = ActiveBuild("old", 17, has_previous=True, previous_rules=17)

        assert upgrades.due(1) is None and "just now" in upgrades.refusal(back=True)
        assert rings.shell.term.serve_from is not None
        rings.shell.raft.applied(rings.shell.term.serve_from)
        assert upgrades.due(1) is not None and upgrades.refusal(back=True) == ""
    finally:
        rings.end()


def test_an_operators_upgrade_is_refused_while_its_entry_has_no_room() -> None:
    leader = Leader(NEW, NEW)
    sizes: list[int] = []
    full = SimpleNamespace(sentence="Too much is not applied yet.")
    leader.raft.role = Role.LEADER
    leader.raft.refusal = lambda size=0: sizes.append(size) or (full if size else None)
    refused: list[str] = []
    replies: Any = SimpleNamespace(refuse=lambda control, index, reason: refused.append(reason))
    parts: list[Any] = [None, leader.raft, None, SimpleNamespace(fed=1), None, None]
    requests = AdminRequests(*parts, leader.upgrades, None, None, replies, cast("Any", None))
    control = Control(CONTROL_UPGRADE, bytes(17), 1, b'{"operation": "now"}')

    assert requests.execute(control, 0, 0) is None
    assert sizes == [len(leader.upgrades.now())] and refused == [full.sentence]


def test_different_code_may_link_only_while_the_log_has_the_active_builds_sources(tmp_path) -> None:
    """Otherwise each replica would apply the entries with its own code, and give different
    answers."""

    def may_link() -> bool:
        rings.shell.work()
        peers = [slot for kind, _, slot in rings.take("send") if kind == PEERS]
        return unpack_peers(memoryview(peers[-1])).has_sources

    rings = ConsensusRings(tmp_path / "replica")
    try:
        rings.shell.upgrades.offered = BuildRecord("old", 17, b"sources")
        rings.shell.peers.announce_members(OLD)
        assert may_link(), "it cannot know yet"
        for has_sources in (False, True, False):
            rings.shell.lifecycle.serving = True
            active = ActiveBuild("old", 17, has_sources=has_sources)
            assert rings.put("applied", pack_active_build(active))
            assert may_link() == has_sources
    finally:
        rings.end()
