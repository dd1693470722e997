"""From cluster version 13 on, UUIDs depend on the leaders' entropy, and nothing else changes."""

import os
from itertools import product
from uuid import RFC_4122, UUID

import pytest

from leftfold import Actor, App, Context, Folded, command, migration
from leftfold.actors.determinism.secure_random import secret_uuid
from leftfold.actors.machine.transaction_context import secret_uuids_of
from leftfold.actors.protocol.build_record import ENTROPY_BYTES, BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import CommandFailed, Scenario


class Urn(Actor[str]):
    code: UUID | None = None

    @command
    def draw(self, steps: str = "u") -> tuple[list[UUID], list[float]]:
        """Each `u` draws a UUID, and each `r` a number."""
        uuids, numbers = [], []
        for step in steps:
            if step == "u":
                uuids.append(self.context.uuid())
            else:
                numbers.append(self.context.rng.random())
        return uuids, numbers

    @command
    def draw_from_system(self, function: str) -> None:
        getattr(os, function)(1)


app = App(actors=[Urn])


def record(entropy: bytes, name: str = "", rules: int = NEWEST) -> bytes:
    padded = entropy.ljust(ENTROPY_BYTES)
    return BuildRecord(name, rules, history_id=b"12345678", entropy=padded).encode()


def led(entropy: bytes | None) -> Scenario:
    fold = Scenario(app)
    fold.apply(EntryKind.TERM_START, record(entropy) if entropy else b"")
    return fold


@pytest.mark.parametrize("steps", [*map("".join, product("ur", repeat=4))])
def test_entropy_changes_every_uuid_and_every_number(steps):
    results = [led(entropy).at(Urn, "a").draw(steps) for entropy in (None, b"one", b"two")]
    uuids = {uuid for drawn, _ in results for uuid in drawn}

    assert len(uuids) == 3 * steps.count("u")
    assert all((uuid.version, uuid.variant) == (4, RFC_4122) for uuid in uuids)
    assert len({number for _, drawn in results for number in drawn}) == 3 * steps.count("r")


def test_the_derivation_never_changes():
    assert (
        str(UUID(int=secret_uuid(bytes(range(32)), 1, 2, 3)))
        == "e39e1a53-63b8-468b-a4ca-a27e7bb9a945"
    )


def test_a_test_with_a_seed_keeps_its_uuids():
    old, new = (Folded(app, rules=rules).at(Urn, "a").draw("uuu") for rules in (12, NEWEST))
    assert old == new


def test_the_key_survives_a_snapshot_and_is_no_part_of_the_build():
    fold = led(b"secret")
    state = fold.machine.state
    assert b"secret" not in state.build and repr(state.uuid_key) not in repr(state)

    fold.restart()
    assert fold.machine.state.uuid_key == state.uuid_key != b""


def test_a_leader_without_a_record_refreshes_the_key():
    folds = led(b"one"), led(b"one")
    for number, fold in enumerate(folds):
        fold.apply(EntryKind.TIME, bytes([number]) * ENTROPY_BYTES)
    assert folds[0].at(Urn, "a").draw() != folds[1].at(Urn, "a").draw()


@pytest.mark.parametrize("with_the_release", [True, False])
def test_uuids_stay_secret_after_a_rollback_to_a_build_of_version_12(with_the_release):
    drawn = set()
    for entropy in b"one", b"two":
        fold = Folded(app, rules=12)
        fold.offered.append(App(actors=[Urn]))
        if not with_the_release:
            fold._activate(BuildRecord("1", 12).encode(), "upgrade")
        fold._activate(record(entropy, "1"), "upgrade")

        fold.roll_back()
        assert fold.machine.rules == NEWEST
        drawn.add(repr(fold.at(Urn, "a").draw("u")))
    assert len(drawn) == 2


def test_the_first_builds_migrations_get_secret_uuids_and_version_11_drops_the_key():
    @migration
    def assign_code(context: Context) -> None:
        Urn.at("a").code = context.uuid()

    codes = set()
    for entropy in b"one", b"two":
        fold = Folded(app, rules=11)
        fold.at(Urn, "a").draw()
        fold.offered.append(App(actors=[Urn], functions=[assign_code]))
        fold._activate(record(entropy, "1", rules=15), "upgrade")
        codes.add(fold.actor(Urn, "a").code)

        fold.roll_back()
        fold.apply(EntryKind.TIME, bytes(ENTROPY_BYTES))
        assert (fold.machine.rules, fold.machine.state.uuid_key) == (11, b"")
    assert len(codes) == 2


def test_a_scenario_repeats_a_step_without_the_key():
    cluster, scenario = led(b"one"), led(None)
    drawn = cluster.at(Urn, "a").draw("uuu")

    position = cluster.machine.state.index, 0
    scenario.given_uuids(*secret_uuids_of(cluster.machine.context, position))
    assert scenario.at(Urn, "a").draw("uuu") == drawn


@pytest.mark.parametrize(("rules", "advice"), [(12, "context.rng or"), (NEWEST, "is no secret")])
def test_the_advice_changes_with_the_cluster_version(rules, advice):
    with pytest.raises(CommandFailed, match=advice):
        Folded(app, rules=rules).at(Urn, "a").draw_from_system("urandom")
