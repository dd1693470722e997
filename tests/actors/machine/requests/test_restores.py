"""What the mark of a restore, and the answer to it, do to the offers of effects."""

import pytest
from apps.unheard import Mail, User, app

from leftfold import Folded, Rejected
from leftfold.actors.machine.requests.effect_offers import first_offer
from leftfold.actors.protocol.rules import NEWEST, OLDEST_LIVE
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Restored
from leftfold.actors.system_messages.effect_requests import ReadRestore, SetPurpose
from leftfold.actors.system_messages.system_requests import ReadyEffects

FIRST_ID, SECOND_ID = bytes([1] * 16), bytes([2] * 16)
PRODUCTION = ""


def restored(purpose=None, rules=NEWEST):
    fold = Folded(app, rules=rules)
    fold.at(User, "ann").mail()
    fold.apply(EntryKind.TIME, Restored(FIRST_ID, purpose).encode())
    return fold


def offered(fold, copy_id):
    return len(fold.ask_system(ReadyEffects([fold.app.id_of(Mail)], 10, copy_id=copy_id)).keys)


@pytest.mark.parametrize("rules", [OLDEST_LIVE, NEWEST])
def test_nothing_is_offered_until_the_answer(rules):
    fold = restored(rules=rules)
    assert offered(fold, PRODUCTION) == 0
    assert first_offer(fold.machine.state, fold.app.id_of(Mail)) is None

    for _ in range(2):
        fold.ask_system(SetPurpose("replacement"))

    assert offered(fold, PRODUCTION) == 1
    with pytest.raises(Rejected, match="has replaced its original"):
        fold.ask_system(SetPurpose("copy"))
    fold.check_replay()


def test_a_copy_serves_only_workers_that_use_its_keys():
    fold = restored("copy")
    assert (offered(fold, FIRST_ID.hex()), offered(fold, PRODUCTION)) == (1, 0)


def test_a_copy_becomes_production_only_by_a_promotion():
    fold = restored("copy")
    with pytest.raises(Rejected, match="--promote"):
        fold.ask_system(SetPurpose("replacement"))
    fold.ask_system(SetPurpose("replacement", promotes=True))
    assert (offered(fold, FIRST_ID.hex()), offered(fold, PRODUCTION)) == (0, 1)


@pytest.mark.parametrize(
    ("first", "second", "copy_id"),
    [
        ("replacement", "replacement", PRODUCTION),
        ("replacement", "copy", SECOND_ID.hex()),
        ("copy", "replacement", FIRST_ID.hex()),
        ("copy", "copy", SECOND_ID.hex()),
    ],
)
def test_each_restore_needs_its_own_answer(first, second, copy_id):
    fold = restored(first)
    fold.apply(EntryKind.TIME, Restored(SECOND_ID).encode())
    assert offered(fold, copy_id) == 0
    assert fold.ask_system(SetPurpose(second)).restore.copy_id == copy_id
    assert offered(fold, copy_id) == 1


def test_a_log_without_the_mark_answers_as_earlier_releases_do():
    fold = Folded(app)
    fold.at(User, "ann").mail()
    assert fold.ask_system(ReadRestore()).restore is None
    assert offered(fold, PRODUCTION) == 1
    with pytest.raises(Exception, match="there is no system request 201"):
        fold.ask_system(SetPurpose("copy"))


def test_a_post_from_the_index_of_the_mark_is_known_to_be_forgotten():
    fold = restored()
    state = fold.machine.state
    returns, later_ns = state.streams.returned_posts(), state.time_ns + 1
    assert returns.is_forgotten((later_ns, state.index, 0, 0))
    assert not returns.is_forgotten((state.time_ns, state.index - 1, 0, 0))
