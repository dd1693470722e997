"""A restore lists what it forgets, from whichever later logs there are, and admits what it cannot know."""

import asyncio
import json
import random
import re
import shutil
import sys
from collections import defaultdict
from itertools import count
from pathlib import Path

import pytest
import sharded_shop
from attrs import evolve
from samples.written_log import restored_to
from services.external_services import FoldedCluster
from sharded_shop import Account, Mail, Refund, app

from leftfold import Folded, GaveUp
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.post import hold_name
from leftfold.actors.protocol.slot_layout import EntryKind, padded
from leftfold.actors.system_messages import effect_requests
from leftfold.actors.system_messages import system_requests as requests
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.snapshot_store import snapshot_name
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.snapshot_file import Encoder, SnapshotHeader
from leftfold.runtime.replica.identity import new_identity, open_identity
from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.importer import Importer
from leftfold.runtime.streams.records import MessageReader, PostRecords
from leftfold.runtime.streams.stream import stream_at
from leftfold.tools.backups.forgotten_effects import EffectTrail
from leftfold.tools.commands.backup import backup
from leftfold.tools.commands.restore import restore
from leftfold.tools.history.log_reader import open_history

pytestmark = pytest.mark.campaign
IDENTITY = evolve(new_identity("sharded_shop:app"), hash_seed=1)


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copy(sharded_shop.__file__, tmp_path)


def store(fold, name, snapshot=None, identity=IDENTITY):
    """Write the fold's log as a data directory; with a `snapshot_of` it, only the log after that."""
    directory = Path(name)
    open_identity(directory, identity.app, identity)
    if snapshot is None:
        journal = Journal.open(directory / "journal", identity)
    else:
        header, content = snapshot
        (directory / "snapshots").mkdir()
        (directory / "snapshots" / snapshot_name(header.index)).write_bytes(content)
        journal = Journal.create(directory / "journal", identity, header)
    term = 0
    for index, entry in enumerate(fold.log, 1):
        term += entry.kind == EntryKind.TERM_START
        if index > journal.log_index.last:
            head = slots.pack_entry_header(index, term, entry.time_ns, entry.kind, len(entry.body))
            journal.write(padded(head + entry.body))
            journal.sync()
    journal.close()
    return directory


def snapshot_of(fold):
    header = SnapshotHeader(IDENTITY.cluster_id, 1, len(fold.log), 1, fold.time_ns)
    encoder = Encoder(header)
    return header, b"".join(
        [encoder.header(), *map(encoder.chunk, fold.machine.snapshot()), encoder.end()]
    )


def forgotten(*arguments, **options):
    """The lines of the list, by kind."""
    path, lines = Path("forgotten.jsonl"), defaultdict(list)
    restore(*arguments, forgotten=path, **options)
    for line in map(json.loads, path.read_text().splitlines()):
        lines[line["kind"]].append(line)
    path.unlink()
    return lines


def refund(fold, order):
    fold.time_ns += SECOND_NS
    return fold.at(Account, "ann").refund(order)


@pytest.mark.long
def test_each_effect_is_listed_with_its_key_its_result_and_its_fate():
    fold = Folded(app)
    pending, expired = refund(fold, "a"), fold.at(Account, "ann").mail()
    point = len(fold.log)
    fold.finish(Refund("a"), "receipt a")
    fold.finish(Mail(), None)
    named = refund(fold, "b")
    fold.finish(Refund("b"), GaveUp())
    refund(fold, "b")
    fold.finish(Refund("b"), "receipt b")
    derived = fold.at(Account, "ann").mail()
    backup(store(fold, "data"), "backup.tar")

    lines = forgotten("backup.tar", to=str(point))

    assert [(line["effect_key"], line["fate"], line["outcome"]) for line in lines["effect"]] == [
        (pending, "runs_again", "completed"),
        (expired, "gives_up", "completed"),
        (named, "same_key", "abandoned"),
        (named, "same_key", "completed"),
        (derived, "new_key", "unknown"),
    ]
    paid = {"actor": "Account", "key": "ann", "fields": {"order": "b"}, "result": "receipt b"}
    assert paid.items() <= lines["effect"][3].items()
    assert lines["summary"][0]["commands"] == 3


PAYOUTS = """
from leftfold import Actor, App, Effect, GaveUp, Retry, command, effect, on_result

@effect(retry=Retry(give_up_after_s=None))
class Payout(Effect[str]):
    cents: int

class Seller(Actor[str]):
    @command
    def pay_out(self, cents: int) -> str:
        return self.context.start(Payout(cents), key=f"payout-{self.key[:3]}")

    @command
    def cancel(self, key: str) -> None:
        self.context.cancel_effect(key)

    @command
    def ban(self) -> None:
        self.context.delete(cancel_effects=True)

    @on_result
    def paid(self, payout: Payout, result: str | GaveUp) -> None:
        assert payout.cents != 13

app = App(actors=[Seller])
"""


@pytest.mark.long
def test_every_effect_that_a_restore_revives_is_listed_however_it_had_ended(capsys):
    Path("revived_payouts.py").write_text(PAYOUTS)
    identity = evolve(IDENTITY, app="revived_payouts:app")
    fold = Folded(load_app(identity.app), strict=False)
    seller = sys.modules["revived_payouts"].Seller
    names = "running", "untouched", "banned", "leased", "discarded", "cancelled", "given up"
    keys = {name: fold.at(seller, name).pay_out(13 if name == "discarded" else 5) for name in names}
    fold.ask_system(requests.LeaseEffect(keys["running"]))
    point = len(fold.log)

    fold.at(seller, "banned").ban()
    deletion = f"{len(fold.log)}.0"
    assert fold.at(seller, "banned", caller="ann").pay_out(7) == keys["banned"]
    fold.ask_system(requests.LeaseEffect(keys["leased"]))
    fold.ask_system(requests.GiveUpEffect(keys["discarded"]))
    fold.apply(EntryKind.TIME, b"")
    assert fold.ask_system(requests.DiscardParked(None)) == requests.Affected(1)
    # The log ends before these two get their results.
    fold.at(seller, "cancelled").cancel(keys["cancelled"])
    fold.ask_system(requests.GiveUpEffect(keys["given up"]))
    backup(store(fold, "data", identity=identity), "backup.tar")

    lines = forgotten("backup.tar", to=str(point))

    effects = {(line["key"], line["fate"]): line for line in lines["effect"]}
    assert len(effects) == len(lines["effect"])
    assert {name: line["outcome"] for name, line in effects.items()} == {
        ("running", "runs_again"): "unknown",
        ("banned", "runs_again"): "removed",
        ("banned", "same_key"): "unknown",
        ("leased", "runs_again"): "unknown",
        ("discarded", "runs_again"): "abandoned",
        ("cancelled", "runs_again"): "abandoned",
        ("given up", "runs_again"): "abandoned",
    }
    revived, again = effects["banned", "runs_again"], effects["banned", "same_key"]
    assert (revived["fields"], revived["position"]) == ({"cents": 5}, deletion)
    assert again["caller"] == "ann" and again["command"] == {
        "via": "client",
        "actor": "Seller",
        "key": "banned",
        "message": "Seller.pay_out",
        "fields": {"cents": 7},
    }
    assert "4 pending effects STOPPED later" in capsys.readouterr().out


@pytest.mark.long
def test_effects_that_an_operator_gives_up_or_retries_in_bulk_are_listed():
    Path("unheard_payouts.py").write_text(re.sub(r"    @on_result\n.*\n.*\n", "", PAYOUTS))
    identity = evolve(IDENTITY, app="unheard_payouts:app")
    fold = Folded(load_app(identity.app))
    seller = sys.modules["unheard_payouts"].Seller
    keys = {name: fold.at(seller, name).pay_out(5) for name in ("ann", "bob", "kept", "untouched")}
    fold.ask_system(effect_requests.GiveUpEffects([keys["kept"]]))
    fold.apply(EntryKind.TIME, b"")
    point = len(fold.log)

    retry = effect_requests.RetryGivenUp([keys["kept"], keys["untouched"]])
    assert fold.ask_system(retry) == requests.Affected(1)
    # The log ends before these two get their results.
    fold.ask_system(effect_requests.GiveUpEffects([keys["ann"], keys["bob"]]))
    backup(store(fold, "data", identity=identity), "backup.tar")

    lines = forgotten("backup.tar", to=str(point))

    assert sorted((line["key"], line["fate"], line["outcome"]) for line in lines["effect"]) == [
        ("ann", "runs_again", "abandoned"),
        ("bob", "runs_again", "abandoned"),
        ("kept", "same_key", "unknown"),
    ]
    assert lines["summary"][0]["effects_revived"] == 2


def test_an_effect_that_goes_in_any_other_way_is_noticed():
    fold = Folded(app)
    key, timers = refund(fold, "a"), fold.machine.state.timers
    trail = EffectTrail(fold.machine)

    timers.take(timers.effects.by_key[key])

    (event,) = trail.compare((), ("9.0", 0))
    assert (event.effect.effect_key, event.effect.outcome) == (key, "removed")


@pytest.mark.long
def test_a_series_and_a_survivor_are_joined_and_an_unreadable_backup_leaves_a_gap(capsys):
    fold, snapshot = Folded(app), None
    for order in "abc":
        refund(fold, order)
        backup(store(fold, order, snapshot), "series", keep="all")
        snapshot = snapshot_of(fold)
    fold.finish(Refund("b"), "paid")
    store(fold, "survivor", snapshot)

    lines = forgotten("series", to="3", later=("survivor",))
    results = [(line["fields"]["order"], line["result"]) for line in lines["effect"]]
    assert results == [("b", "paid"), ("c", None)] and not lines["summary"][0]["gaps"]

    next(Path("series").glob("*_entry_4_*")).write_bytes(b"damaged")
    lines = forgotten("series", Path("restored"), to="3", later=("survivor",))
    assert lines["summary"][0]["gaps"] == [[4, 4]] and lines["effect"][0]["fate"] == "same_key"
    assert "INCOMPLETE" in capsys.readouterr().out


@pytest.mark.long
def test_entries_that_a_later_leader_has_replaced_are_listed_as_it_wrote_them():
    deposed, leader = Folded(app), Folded(app)
    for order in "abc":
        refund(deposed, order)
    leader.apply(EntryKind.TERM_START, b"")
    key = refund(leader, "d")
    backup(store(deposed, "deposed"), "backup.tar")
    store(leader, "leader")

    assert [
        line["effect_key"] for line in forgotten("backup.tar", later=("leader",))["effect"]
    ] == [key]


@pytest.mark.long
def test_a_command_that_crashes_the_replay_ends_the_list_but_not_the_restore():
    fold = Folded(app)
    refund(fold, "a")
    fold.at(Account, "ann").close()
    backup(store(fold, "data"), "backup.tar")
    source = Path("sharded_shop.py")
    source.write_text(source.read_text().replace("self.is_open = False", "raise MemoryError"))

    lines = forgotten("backup.tar", Path("restored"), to="2")

    assert len(lines["effect"]) == 1 and lines["summary"][0]["gaps"] == [[4, 4]]
    assert "Entry 4 cannot be replayed" in lines["summary"][0]["warnings"][0]
    assert restored_to(Path("restored")) == 2


def test_without_a_later_log_of_the_same_cluster_it_cannot_know(capsys):
    backup(store(Folded(app), "data"), "backup.tar")
    store(Folded(app), "stranger", identity=new_identity(IDENTITY.app))
    with pytest.raises(OperatorError, match="only logs of the backup's cluster"):
        restore("backup.tar", Path("restored"), later=("stranger",))
    with pytest.raises(OperatorError, match="name a new file"):
        restore("backup.tar", Path("restored"), forgotten=Path("backup.tar"))

    assert not forgotten("backup.tar", Path("restored"))["summary"][0]["known"]
    assert "cannot know" in capsys.readouterr().out


class Shard:
    """A cluster in memory, with the real exporter and importer. Each wire has its own amount."""

    def __init__(self, name, rng, amounts):
        self.name, self.rng, self.amounts = name, rng, amounts
        self.cluster = FoldedCluster(app, strict=False)
        self.other, self.stream = self, f"from-{name}"
        Path(self.stream).touch()

    def any_key(self):
        return f"{self.name}/{self.rng.randrange(3)}"

    def step(self):
        self.cluster.fold.time_ns += 1_000
        account = self.cluster.fold.at(Account, self.any_key())
        wires = [(self.other.any_key(), next(self.amounts)) for _ in range(2)]
        steps = lambda: account.wire_each(wires), lambda: account.open(0), account.close
        self.rng.choice((*steps, self.export, self.take))()

    def export(self):
        records, hold = PostRecords(self.name, self.other.name), hold_name(self.other.name)
        asyncio.run(
            Exporter(self.cluster, stream_at(self.stream, ""), records, hold, once=True).run()
        )

    def take(self):
        name = self.other.stream
        asyncio.run(
            Importer(
                self.cluster,
                stream_at(name, "", readable=True),
                MessageReader(app),
                name,
                once=True,
            ).run()
        )

    def restore(self):
        """Go back to a random entry, as the runbook says, and return the list."""
        lost = self.cluster.fold
        backup(store(lost, "lost"), "backup.tar")
        lines = forgotten(
            "backup.tar", Path("restored"), to=str(self.rng.randrange(2, len(lost.log)))
        )
        fold = self.cluster.fold = Folded(app, strict=False)
        for entry, body in open_history(Path("restored")).entries(3, len(lost.log)):
            fold.time_ns = entry.time_ns
            fold.apply(entry.kind, bytes(body))
        fold.time_ns = lost.time_ns + SECOND_NS
        fold.apply(EntryKind.TERM_START, b"")
        fold.advance(seconds=7_200)  # The fold opens a new session once the restored one expires.
        self.other.take()
        self.stream += "-2"
        Path(self.stream).touch()
        return lines

    def bookings(self):
        machine = self.cluster.fold.machine
        for account in machine.state.actors[machine.app.actor_type(Account).id].values():
            yield from account.bookings


@pytest.mark.long
@pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 50))]
)
def test_every_difference_in_the_money_of_two_shards_traces_to_a_listed_post(seed):
    rng, amounts = random.Random(seed), count(1)
    east, west = shards = [Shard(name, rng, amounts) for name in ("east", "west")]
    east.other, west.other = west, east
    for _ in range(100):
        rng.choice(shards).step()
    lines = shards[seed % 2].restore()
    for _ in range(40):
        rng.choice(shards).step()
    for shard in (east, west, east, west):
        shard.export()
        shard.other.take()

    wires = defaultdict(list)
    for kind, cents in sorted([*east.bookings(), *west.bookings()]):
        wires[cents].append(kind)
    sent = {line["fields"]["cents"] for line in lines["post_sent"]}
    outcomes = {line["fields"]["cents"]: line["outcome"] for line in lines["post_received"]}
    assert wires
    for cents, bookings in wires.items():
        if cents in sent:
            assert bookings == ["credit"]
        elif bookings == ["credit", "debit", "return"]:
            assert outcomes[cents] == "returned"
        else:
            assert bookings in (["credit", "debit"], ["debit", "return"])
