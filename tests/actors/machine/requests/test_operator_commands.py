"""An operator's calls and corrections, and calls that name their caller."""

from collections import deque
from datetime import date
from decimal import Decimal

import pytest
from apps.clinic import Address, Cash, Patient, Room, app, owner_of, strict
from attrs import evolve
from operating import call, correct, prepare, send

from leftfold import ActorFailed, Folded, Forbidden, NoSuchActor, Rejected, Table, UnknownMessage
from leftfold.actors.machine.requests import system
from leftfold.actors.post import EncodedCommand
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages import operator_requests as requests
from leftfold.actors.system_messages.web_requests import ReadChanges, RunOnce, actor_hash
from leftfold.actors.testing import CommandFailed


@pytest.fixture
def fold():
    fold = Folded(app)
    fold.at(Patient, "ann").deposit(100, "first")
    yield fold
    fold.check_replay()


def ann(fold):
    return fold.actor(Patient, "ann")


def test_arguments_go_by_name_or_in_order_and_strings_need_no_quotes(fold):
    assert call(fold, "Patient", "ann", "deposit", "cents=5") == 105
    assert call(fold, "Patient", "ann", "deposit", "note=12", "1") == 106
    call(fold, "Patient", "ann", "deposit", "0", "note=null")
    call(fold, "Patient", "ann", "deposit", "0", 'note="null"')
    assert ann(fold).notes == ["first", "12", "null"]
    assert call(fold, "Patient", "ann", "balance") == 106
    assert call(fold, "owner_of", "email=a=b") == []


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("Patent ann deposit", "no class or function Patent: did you mean Patient"),
        ("Patient ann deposti", "did you mean deposit"),
        ("Patient ann deposit", r"deposit\(cents: int, note: None \| str = null\) needs cents"),
        ("Patient ann deposit cent=1", "no parameter cent: did you mean cents"),
        ("Patient ann deposit cents=1.5", "cents takes int: Expected `int`, got `float`"),
        ("Patient ann deposit 1 2 3", "'3' is one argument too many"),
        ("Patient ann deposit cents=1 cents=2", "given twice"),
    ],
)
def test_a_mistake_in_a_call_is_explained(fold, words, error):
    with pytest.raises(Rejected, match=error):
        call(fold, *words.split())


def test_methods_are_listed_with_their_types(fold):
    rows = fold.ask_system(requests.ListMethods("")).rows
    assert [(row.actor, row.name, row.kind) for row in rows[-3:]] == [
        ("Patient", "waive", "internal"),
        ("Patient", "withdraw", "command"),
        ("", "owner_of", "query"),
    ]
    assert rows[1].signature == "(cents: int, note: None | str = null) -> int"
    assert rows[1].summary == "Pay money in."


def test_a_named_caller_meets_the_same_guards(fold):
    assert call(fold, "Patient", "ann", "rename", "Ann", caller="ann") == "ann"
    assert call(fold, "Patient", "ann", "secret", caller="ann") == "ann: 100"
    for words in (["rename", "Bob"], ["secret"]):
        for caller in ("bob", ""):
            with pytest.raises(Forbidden):
                call(fold, "Patient", "ann", *words, caller=caller)
    with pytest.raises(Forbidden):
        call(fold, "Patient", "ann", "rename", "Bob", reason="an operator is no exception")
    with pytest.raises(UnknownMessage):
        call(fold, "Patient", "ann", "waive", caller="ann")


def test_an_operator_may_call_internal_commands_unless_the_app_forbids_it(fold):
    assert call(fold, "Patient", "ann", "waive", reason="goodwill", caller="cy") == "cy"
    _, correction = prepare(fold, "Patient", "ann", "cents=1")

    ledger = Folded(strict)
    assert call(ledger, "Patient", "ann", "deposit", "100", reason="a public one") == 100
    with pytest.raises(Forbidden, match="forbids"):
        call(ledger, "Patient", "ann", "waive", reason="goodwill")
    with pytest.raises(Rejected, match="forbids"):
        prepare(ledger, "Patient", "ann", "cents=1")
    with pytest.raises(Forbidden, match="forbids"):
        ledger.ask_system(correction)


def test_no_request_of_a_web_server_carries_a_correction(fold):
    _, correction = prepare(fold, "Patient", "ann", "cents=1")
    inner = EncodedCommand("str", b"", 0, 103, encode_body(correction))
    assert fold.ask_system(RunOnce(bytes(16), bytes(16), 9, inner)).status
    with pytest.raises(UnknownMessage):
        send(fold, requests.AskAs("ann", inner))
    assert ann(fold).cents == 100


def test_older_cluster_versions_know_none_of_this():
    with pytest.raises(UnknownMessage, match="no system request"):
        call(Folded(app, rules=7), "Patient", "ann", "deposit", "1")


def test_places_of_every_shape_are_set_in_one_transaction(fold):
    correct(fold, "Patient", "ann", 'bills.b1={"cents": 5}', 'visits[3]=["2026-01-02"]')
    correct(fold, "Patient", "ann", 'payment={"$type": "Cash", "amount": 1.10}', "recent=[1,2]")
    rows = correct(
        fold,
        "Patient",
        "ann",
        *("cents=7", "born=2001-02-03", "photo=1234", "name=007", "notes[0]=a=b"),
        *("address.room.keys=9", "address.city=Oslo", "contact.phone=2", "bills[b1].count=3"),
        *("visits.3[0]=2026-05-06", 'slots[[1,"a"]]=4', "recent[1]=5", 'doses["a.b"]=2'),
        *("counts.x=3", "bills[b1].total=15", 'tags=["b","a"]', "payment.amount=2.50"),
    )
    assert rows[0] == ("cents", "100", "7") and ('doses["a.b"]', None, "2") in rows
    patient = ann(fold)
    assert (patient.born, patient.photo, patient.name) == (date(2001, 2, 3), b"\x12\x34", "007")
    assert (patient.notes, patient.address) == (["a=b"], Address("Oslo", Room(1, 9)))
    assert (patient.contact, patient.bills["b1"].total) == ({"phone": "2"}, 15)
    assert (patient.visits, patient.slots) == ({3: [date(2026, 5, 6)]}, {(1, "a"): 4})
    assert patient.recent == deque([1, 5]) and patient.recent.maxlen == 2
    assert (patient.doses, patient.counts, patient.tags) == ({"a.b": 2}, {"x": 3}, {"a", "b"})
    assert repr(patient.payment) == repr(Cash(Decimal("2.50")))

    correct(fold, "Patient", "ann", 'visits={"4": []}', 'notes=["a","b","c"]')
    assert isinstance(ann(fold).visits, Table) and ann(fold).visits == {4: []}
    correct(fold, "Patient", "ann", "notes[1]=B", remove=["notes[0]", "notes[2]", "bills.b1"])
    assert (ann(fold).notes, ann(fold).bills) == (["B"], {})


@pytest.mark.parametrize(
    ("assignments", "error"),
    [
        ("cent=1", "Patient has no such field; it has email, cents"),
        ("cents=abc", "cents takes int"),
        ("cents", "has no value"),
        ("cents.x=1", "cents can only be set as a whole"),
        ("notes[1]=x", "notes has 1 items"),
        ("bills.none.cents=1", r'bills\["none"\] does not exist'),
        ('bills.b={"cnets":1}', "has no field cnets: did you mean cents"),
        ('bills.b={"cents":', "truncated"),
        ("photo=xyz", "hexadecimal"),
        ("notes=[] notes[0]=x", "overlap"),
        ('bills["a=1', "does not begin with a field"),
    ],
)
def test_a_mistake_in_a_correction_is_explained(fold, assignments, error):
    with pytest.raises(Rejected, match=error):
        prepare(fold, "Patient", "ann", *assignments.split())


def test_constraints_and_unique_indexes_hold_and_nothing_is_set_in_part(fold):
    fold.at(Patient, "bob").deposit(1)
    correct(fold, "Patient", "bob", "email=b@example.org")
    assert fold.query(owner_of("b@example.org")) == ["bob"]
    with pytest.raises(Rejected, match="email"):
        correct(fold, "Patient", "ann", "name=Ann", "email=b@example.org")
    with pytest.raises((Rejected, ActorFailed), match="0"):
        correct(fold, "Patient", "ann", "name=Ann", "cents=-1")
    assert (ann(fold).name, ann(fold).email, ann(fold).cents) == ("", None, 100)


@pytest.mark.parametrize("number", ["NaN", "Infinity"])
def test_no_extreme_number_is_set(fold, number):
    with pytest.raises(Rejected, match="payment takes no NaN"):
        correct(fold, "Patient", "ann", f'payment={{"$type": "Cash", "amount": "{number}"}}')


def test_an_extreme_number_that_a_handler_has_stored_is_taken_back(fold):
    printed = 'payment={"$type": "Cash", "amount": "-Infinity"}'
    fold.at(Patient, "ann").owe_everything()
    correct(fold, "Patient", "ann", printed)
    assert ann(fold).payment == Cash(Decimal("-Infinity"))

    older = Folded(app, rules=16)
    older.at(Patient, "ann").owe_everything()
    with pytest.raises(Rejected, match="payment takes no NaN"):
        correct(older, "Patient", "ann", printed)


def test_nothing_is_set_if_the_value_has_changed_in_the_meantime(fold):
    _, stale = prepare(fold, "Patient", "ann", "name=Ann", "cents=500")
    _, unaffected = prepare(fold, "Patient", "ann", "notes[0]=kept")
    _, added = prepare(fold, "Patient", "ann", "doses.a=1")
    fold.at(Patient, "ann").deposit(1, "second")
    fold.ask_system(unaffected)
    fold.ask_system(added)
    for request in (stale, added):
        with pytest.raises(Rejected, match="changed in the meantime"):
            fold.ask_system(request)
    assert (ann(fold).name, ann(fold).cents, ann(fold).notes) == ("", 101, ["kept", "second"])


def test_a_malformed_correction_changes_nothing(fold):
    _, good = prepare(fold, "Patient", "ann", "cents=1")
    (change,) = good.changes
    changes = [
        evolve(change, path=path)
        for path in ([], ["__class__"], ["notes", (b"\xc1",)], ["cents", "x"])
    ]
    changes += [evolve(change, value=value) for value in (None, b"", encode_body(["1"]))]
    wrong = [evolve(good, changes=[each]) for each in changes]
    wrong += [evolve(good, key=b"nobody"), evolve(good, type_id=1)]
    wrong += [evolve(good, attribution=evolve(good.attribution, action="set Other"))]
    for request in wrong:
        with pytest.raises((Rejected, ActorFailed, NoSuchActor)):
            fold.ask_system(request)
    assert ann(fold).cents == 100 and fold.machine.state.actors_count == 1


def test_live_queries_learn_of_a_correction(fold):
    fold.ask_system(ReadChanges(index := fold.machine.state.index))
    correct(fold, "Patient", "ann", "cents=1")
    changed = fold.ask_system(ReadChanges(index)).actors
    assert changed == [actor_hash(fold.app.actor_type(Patient).id, b"ann")]


def test_a_preview_has_the_limit_of_any_answer(fold, monkeypatch):
    monkeypatch.setattr(system, "ANSWER_BYTES_MAX", 1_000)
    with pytest.raises(CommandFailed, match="1000 are allowed"):
        prepare(fold, "Patient", "ann", f"name={'x' * 1_000}")
