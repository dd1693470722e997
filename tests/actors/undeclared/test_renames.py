"""`App(renamed=...)` renames a plain class or its attribute, and a rollback undoes that."""

import pytest
from samples.builds import build_from
from samples.object_worlds import restart

from leftfold import DefinitionError, Folded
from leftfold.testing import UpgradeRefused

MODELS = {
    "plain": """
        class CLASS:
            def __init__(self, NAME):
                self.NAME = NAME
    """,
    "slots": """
        class CLASS:
            __slots__ = ("NAME",)
            def __init__(self, NAME):
                self.NAME = NAME
    """,
    "setattr": """
        class CLASS:
            def __init__(self, NAME):
                setattr(self, "NAME", NAME)
    """,
    "inherited": """
        class Base:
            def __init__(self, NAME):
                self.NAME = NAME
        class CLASS(Base): ...
    """,
    "dataclass": """
        @dataclass
        class CLASS:
            NAME: int
    """,
}
ACTOR = """
    class Shard(Actor[str]):
        players: HINT = field(default_factory=list)

        @command
        def join(self, amount: int) -> None:
            self.players.append(CLASS(amount))

        @query
        def amounts(self) -> list[int]:
            return [each.NAME for each in self.players if type(each) is CLASS]
"""


@pytest.fixture
def build(monkeypatch):
    def build(model="plain", cls="Player", name="gold", hint="list", **options):
        parts = (MODELS.get(model, model), ACTOR.replace("HINT", hint))
        parts = (part.replace("CLASS", cls).replace("NAME", name) for part in parts)
        return build_from(monkeypatch, *parts, f"app = App(actors=[Shard], **{options})")

    return build


def started(old):
    fold = Folded(old.app)
    fold.at(old.Shard, "a").join(5)
    return fold


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("model", "hint"), [*((model, "list") for model in MODELS), ("dataclass", "list[CLASS]")]
)
def test_a_rename_goes_forward_and_back_after_traffic(build, model, hint):
    old = build(model, hint=hint)
    fold = started(old)
    new = build(model, "Hero", "coins", hint, renamed={"Player": "Hero", "Player.gold": "coins"})
    for amounts in [5, 7], [5, 7, 7]:
        fold.upgrade(new.app)
        fold.at(new.Shard, "a").join(7)
        assert fold.at(new.Shard, "a").amounts() == amounts
        fold.roll_back()
        assert fold.at(old.Shard, "a").amounts() == amounts
    fold.check_replay()


@pytest.mark.parametrize("first", [0, 1])
def test_a_chain_of_renames_serves_a_cluster_at_any_earlier_name(build, first):
    old = build(**[{}, {"name": "coins", "renamed": {"Player.gold": "coins"}}][first])
    fold = started(old)
    new = build(name="cash", renamed={"Player.gold": "coins", "Player.coins": "Player.cash"})
    fold.upgrade(new.app)
    assert fold.at(new.Shard, "a").amounts() == [5]
    fold.roll_back()
    assert fold.at(old.Shard, "a").amounts() == [5]


@pytest.mark.parametrize("model", ["plain", "setattr"])
def test_a_later_build_without_the_declaration_undoes_nothing(build, model):
    fold = started(build(model))
    new = build(model, "Hero", "coins", renamed={"Player": "Hero", "Hero.gold": "coins"})
    fold.upgrade(new.app)
    tidy = build(model, "Hero", "coins")
    fold.upgrade(tidy.app)
    assert fold.at(tidy.Shard, "a").amounts() == [5]
    fold.roll_back()
    assert fold.at(new.Shard, "a").amounts() == [5]


@pytest.mark.parametrize(("removed", "amounts"), [([], [5]), (["Player.coins"], [0])])
def test_a_former_name_gets_the_values_back_unless_they_are_removed(build, removed, amounts):
    fold = started(build())
    fold.upgrade(build(name="coins", renamed={"Player.gold": "coins"}).app)
    later = build(MODELS["plain"] + "        gold = 0", removed=removed)
    fold.upgrade(later.app)
    assert fold.at(later.Shard, "a").amounts() == amounts


def test_returning_to_a_build_that_removed_a_renamed_attribute_does_not_revive_it(build):
    model = """
        class CLASS:
            NAME = 0
            def __init__(self, amount):
                self.NAME = amount
    """
    removing = build("class CLASS:\n    def __init__(self, amount): ...", removed=["Player.coins"])
    fold = started(removing)
    # This build reverts the removal, and so brings back the declaration of an earlier rename.
    renaming = build(model, name="coins", renamed={"Player.gold": "coins"})
    fold.upgrade(renaming.app)
    fold.at(renaming.Shard, "a").join(7)
    with pytest.raises(UpgradeRefused, match=r"Player\.coins is gone"):
        fold.roll_back()
    with pytest.warns(match=r"drops values: Player\.coins"):
        fold.roll_back(drop_values=True)
    assert [*map(vars, fold.actor(removing.Shard, "a").players)] == [{}, {}]


def test_a_restart_does_not_rename_what_the_same_build_has_stored(build):
    model = """
        class CLASS:
            def __init__(self, amount):
                self.coins = amount
                setattr(self, "gold", 1)
    """
    new = build(model, name="coins", renamed={"Player.gold": "coins"})
    fold = started(new)
    restart(fold)
    assert vars(fold.actor(new.Shard, "a").players[0]) == {"coins": 5, "gold": 1}


def test_an_attribute_that_some_objects_lack_can_be_renamed(build):
    model = """
        class CLASS:
            def __init__(self, amount):
                if amount:
                    self.NAME = amount
    """
    old = build(model)
    fold = started(old)
    fold.at(old.Shard, "a").join(0)
    new = build(model, name="coins", renamed={"Player.gold": "coins"})
    fold.upgrade(new.app)
    assert [*map(vars, fold.actor(new.Shard, "a").players)] == [{"coins": 5}, {}]


def test_the_refusal_of_an_undeclared_rename_names_the_declaration(build):
    fold = started(build())
    with pytest.raises(UpgradeRefused, match=r'renamed={"Player\.its_old_name": "coins"}'):
        fold.upgrade(build(name="coins").app)


@pytest.mark.parametrize(
    ("renamed", "error"),
    [
        ({"Player.gold": "coins"}, "Player.gold is a former name"),
        ({"Player": "Hero"}, "Player is a former name"),
        ({"Zone": "Shard"}, "Shard is an actor"),
        ({"Player.xp": "Progress.xp"}, "to another class"),
        ({"Player.a": "b", "Player.b": "a"}, "back to a former name"),
        ({"Old": 1}, "as strings"),
        (["Old"], "takes a dict"),
    ],
)
def test_a_mistaken_declaration_is_refused(build, renamed, error):
    with pytest.raises(DefinitionError, match=error):
        build(renamed=renamed)
