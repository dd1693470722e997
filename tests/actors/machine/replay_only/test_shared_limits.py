"""An actor that hits a limit that other actors have exhausted is not quarantined."""

import attrs
import pytest

from leftfold import App, Command, Context, Folded, Rejected, actor, handler, message, on_timer
from leftfold.actors import Returned, on_returned
from leftfold.actors.limits import HOLDS_MAX, Limits
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, SHARED_LIMITS_REFUSED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.testing import CommandFailed


@message(id=1)
class Do(Command[None]):
    via: str = ""
    timers: int = 0
    cluster: str = ""
    notes: int = 1


@message(id=2)
class Due:
    pass


@message(id=3)
class Greet(Command[None]):
    pass


def remind(context: Context) -> None:
    context.set_timer(Due(), after_ns=10**9)


@actor(id=1, key=str)
class Clerk:
    notes: list[int] = attrs.field(factory=list)

    @handler
    def do(self, command: Do, context: Context) -> None:
        self.notes += [0] * command.notes
        if command.via:
            context.send(command.via[0], attrs.evolve(command, via=command.via[1:]))
        elif command.cluster:
            context.post(command.cluster, "a", Greet())
        else:
            for _ in range(command.timers):
                remind(context)

    @on_timer
    def due(self, due: Due, context: Context) -> None:
        remind(context)

    @on_returned
    def returned(self, command: Greet, returned_post: Returned, context: Context) -> None: ...


def filled(command: Do, strict: bool = False, rules: int = NEWEST) -> Folded:
    """An app in which the limit that `command` needs is exhausted."""
    limits = Limits(timers_max=4, timers_per_entry=4)
    fold = Folded(App(actors=[Clerk]), limits=limits, strict=strict, rules=rules)
    fold.ask("a", Do(via="b"))
    for number in range(HOLDS_MAX if command.cluster else 4):
        fold.ask("x", Do(timers=1, cluster=command.cluster and str(number)))
    return fold


COMMANDS = [Do(timers=1), Do("bnab", timers=1), Do(cluster="new"), Do("nbn", cluster="new")]


@pytest.mark.parametrize("rules", [SHARED_LIMITS_REFUSED, NEWEST])
@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("command", COMMANDS)
def test_the_command_is_rejected_and_changes_nothing(command: Do, strict: bool, rules: int) -> None:
    fold = filled(command, strict, rules)
    with pytest.raises(Rejected, match="try again later"):
        fold.ask("a", command)
    fold.ask("a", Do(via="b"))
    assert fold.actor(Clerk, "a") == fold.actor(Clerk, "b") == Clerk([0, 0])
    assert fold.machine.state.actors_count == 3
    fold.check_replay(every=5)


@pytest.mark.parametrize("command", COMMANDS)
def test_the_command_fails_under_older_cluster_versions(command: Do) -> None:
    fold = filled(command)
    fold.apply(EntryKind.UPGRADE, BuildRecord("", SHARED_LIMITS_REFUSED - 1).encode())
    with pytest.raises(CommandFailed, match="LimitExceeded" if command.cluster else "NoTimersLeft"):
        fold.ask("a", command)


def test_large_actors_and_timer_handlers_may_use_the_reserve() -> None:
    fold = filled(Do(), rules=SHARED_LIMITS_REFUSED)
    fold.ask("a", Do(notes=1_000))
    for _ in range(2):
        fold.ask("a", Do("b", timers=1))
    with pytest.raises(Rejected):
        fold.ask("a", Do("b", timers=1))
    assert len(fold.actor(Clerk, "a").notes) == 1_003
    fold.advance(seconds=2)
    assert len(fold.machine.state.timers.by_id) == 6 and not fold.machine.state.quarantined
    fold.check_replay()
