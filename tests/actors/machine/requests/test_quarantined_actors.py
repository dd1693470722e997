"""An operator releases or deletes the actors that a new build leaves quarantined."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Folded, Rejected, command, index, query, timer
from leftfold.actors.machine.quarantines import STAYS, QuarantineRecord
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.failure import Code
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.system_requests import ListQuarantined, ReleaseActor
from leftfold.actors.testing import CommandFailed


class User(Actor[str]):
    email: str | None = index(default=None, unique=True)
    rung: int = 0

    @command
    def register(self, email: str) -> None:
        self.email = email
        self.context.set_timer(User.ring(), after=timedelta(seconds=1))

    @timer
    def ring(self) -> None:
        self.rung += 1

    @query
    def owners(self, email: str) -> list[str]:
        return [user.key for user in User.find(email=email)]


app = App(actors=[User])


def with_quarantine(code: str) -> Folded:
    fold = Folded(app)
    fold.at(User, "ann").register("a@example.com")
    fold.at(User, "bob").register("b@example.com")
    id = fold.app.actor_type(User).id
    quarantine = Quarantine(3, 0, str(Code.DIFFERENT_STATES), "User.register", "it differed")
    fold.apply(EntryKind.QUARANTINE, QuarantineRecord(id, b"ann", quarantine).encode())
    fold.machine.state.quarantined[id, b"ann"] = Quarantine(3, 0, str(code), "", "")
    fold.machine.renew_executor()  # As after a restart, its indexes lack the actor.
    fold.advance(seconds=2)
    return fold


def release(fold: Folded, *, deletes: bool = False, index: int = 3) -> bool:
    (row,) = fold.ask_system(ListQuarantined()).rows
    assert (row.actor, row.key_text) == ("User", "ann")
    return fold.ask_system(ReleaseActor(row.actor_type, row.key, index, deletes)).changed


@pytest.mark.parametrize("code", sorted(STAYS))
def test_a_released_actor_has_its_state_its_timers_and_its_place_in_indexes(code) -> None:
    fold = with_quarantine(code)
    assert not release(fold, index=2) and fold.quarantine(User, "ann")
    assert release(fold) and fold.quarantine(User, "ann") is None
    fold.advance()
    assert fold.actor(User, "ann").rung == 1
    assert fold.at(User, "bob").owners("a@example.com") == ["ann"]


def test_a_deleted_actor_leaves_nothing_behind() -> None:
    fold = with_quarantine(Code.DIFFERENT_STATES)
    assert release(fold, deletes=True)
    assert fold.machine.state.actors_count == 1 and not fold.machine.state.timers.by_id
    assert fold.at(User, "bob").owners("a@example.com") == []
    fold.at(User, "ann").register("a@example.com")
    fold.check_replay()


def test_an_actor_whose_unique_value_was_taken_stays_quarantined() -> None:
    fold = with_quarantine(Code.DIFFERENT_STATES)
    fold.at(User, "bob").register("a@example.com")
    with pytest.raises(Rejected, match="does not fit its indexes"):
        release(fold)
    assert fold.quarantine(User, "ann")
    assert fold.at(User, "bob").owners("a@example.com") == ["bob"]


def test_older_cluster_versions_do_not_know_the_request() -> None:
    with pytest.raises(CommandFailed, match="no system request 70"):
        Folded(app, rules=6).ask_system(ReleaseActor(1, b"ann", 3, False))
