"""The key of a named effect follows from its name alone, and one pending effect has it at a time."""

from contextlib import suppress
from uuid import UUID, uuid5

import pytest
from samples import accounts
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import (
    Actor,
    App,
    Effect,
    EffectPending,
    Folded,
    GaveUp,
    Rejected,
    command,
    effect,
    on_result,
)
from leftfold.actors.effect import is_named_key
from leftfold.testing import CommandFailed


@effect
class Pay(Effect[str]):
    name: str | None


class Till(Actor[str]):
    @command
    def pay(self, names: list[str | None]) -> list[str]:
        return [self.context.start(Pay(name), key=name) for name in names]

    @command
    def pay_and_regret(self, name: str) -> None:
        self.pay([name])
        raise Rejected("no")

    @command
    def pay_after_a_failed_call(self, name: str) -> None:
        with suppress(Rejected):
            Till.at("other").pay_and_regret(name)
        self.pay([name])
        with suppress(EffectPending):
            Till.at("other").pay([name])

    @command
    def cancel(self, key: str) -> None:
        self.context.cancel_effect(key)

    @on_result
    def paid(self, pay: Pay, result: str | GaveUp) -> None:
        if result == "again":
            self.pay([pay.name])


app = App(actors=[Till])


@pytest.mark.parametrize("seed", [1, 2])
def test_the_key_is_the_documented_function_of_the_name(seed):
    fold = Folded(app, seed=seed)
    fold.advance(seconds=seed)
    derived, named = fold.at(Till, str(seed)).pay([None, "refund-ü"])
    assert named == str(uuid5(UUID("6c656674-666f-4c64-a566-666563747321"), "refund-ü"))
    assert is_named_key(named) and not is_named_key(derived)


def test_a_name_is_taken_until_its_result_arrives():
    fold = Folded(app)
    [key] = fold.at(Till, "a").pay(["x"])
    fold.finish(Pay("x"), "again")
    fold.at(Till, "a").cancel(key)
    with pytest.raises(EffectPending, match="x is still pending"):
        fold.at(Till, "b").pay(["x"])
    fold.advance()
    assert fold.at(Till, "b").pay(["x"]) == [key]
    fold.check_replay()


def test_one_command_cannot_use_a_name_twice_unless_the_first_was_rolled_back():
    fold = Folded(app)
    with pytest.raises(EffectPending):
        fold.at(Till, "a").pay(["x", "y", "x"])
    fold.at(Till, "a").pay_after_a_failed_call("x")
    assert fold.effects == [Pay("x")]
    fold.machine.state.timers.check()


def test_naming_one_effect_leaves_the_derived_key_of_the_next():
    _, before = Folded(app).at(Till, "a").pay([None, None])
    _, after = Folded(app).at(Till, "a").pay(["x", None])
    assert after == before


def test_an_empty_name_is_a_mistake():
    with pytest.raises(CommandFailed, match="the key of an effect is a string"):
        Folded(app).at(Till, "a").pay([""])


def test_an_older_cluster_version_fails_as_its_release_did():
    with pytest.raises(CommandFailed, match="TypeError"):
        Folded(app, rules=9).at(Till, "a").pay(["x"])


def test_an_effect_is_cancelled_by_its_key_as_a_uuid_from_version_12_on(release):  # noqa: F811
    starts = "\n    def ping(self):\n        return UUID(self.context.start(Ping()))"
    module = release(
        "from uuid import UUID\n@effect\nclass Ping(Effect[None]): ..."
        + accounts.account(body=starts)
    )
    cancel = "self.context.cancel_effect(self.ping())"
    fold = accounts.started(module, a=cancel, b="self.ping()")
    fold.advance()
    assert len(fold.effects) == 1
    with pytest.raises(Exception, match="takes the key"):
        accounts.started(module, rules=11, a=cancel)
