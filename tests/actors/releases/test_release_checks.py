"""The checks prove the way back, and watch what the constructors of both builds make."""

import re

import pytest
from samples.builds import build_from
from samples.object_worlds import restart

from leftfold import Folded
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.error_texts import values_dropped
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.releases.predicting.rollback_conditions import (
    full_schema,
    rollback_conditions,
    summary,
)
from leftfold.actors.releases.predicting.screening import objection_to
from leftfold.testing import ReleaseWarning, UpgradeRefused

pytestmark = pytest.mark.filterwarnings("error::leftfold.testing.ReleaseWarning")

PLANT = """
    import random

    def configure(thing):
        thing.unit = "C"

    class Sensor:
        {sensor_body}
        def __init__(self):
            {sensor}

    class Plant:
        def __init__(self):
            self.sensors, self.systems, self.seed = [], [self.tick], random.random()
            {plant}

        def tick(self): ...
        def rest(self): ...

    class Site(Actor[str], version={version}):
        plant: Plant = field(default_factory=Plant)

        @command
        def add(self) -> None:
            self.plant.sensors.append(Sensor())
            {command}

        {upcaster}
    {migration}
    app = App(actors=[Site], renamed={renamed})
"""
UPCASTER = """@upcast(from_version=0, of=Sensor)
        @staticmethod
        def convert(old):
            return old | {}"""
MIGRATION = """@migration
    def catch_up() -> None:
        for site in Site.all():
            {}"""


@pytest.fixture
def plant(monkeypatch):
    blanks = dict.fromkeys(("sensor_body", "plant", "command", "upcaster", "migration"), "")
    defaults = {"sensor": "pass", "version": 0, "renamed": {}}
    return lambda **parts: build_from(monkeypatch, PLANT.format(**blanks | defaults | parts))


def started(old):
    fold = Folded(old.app)
    fold.at(old.Site, "a").add()
    return fold


@pytest.mark.parametrize(
    ("parts", "owner"),
    [
        ({"plant": "configure(self)"}, "Plant"),
        ({"sensor": "setattr(self, 'unit', 'C')"}, "Sensor"),
        ({"plant": "configure(self)", "migration": MIGRATION.format("pass")}, "Plant"),
        ({"sensor": "configure(self)", "version": 1, "upcaster": UPCASTER}, "Sensor"),
    ],
)
def test_a_release_is_refused_if_stored_objects_lack_what_constructors_set(plant, parts, owner):
    old = plant()
    fold = started(old)
    with pytest.raises(UpgradeRefused, match=f"the constructor of {owner} now sets unit"):
        fold.upgrade(plant(**parts).app)
    fold.at(old.Site, "a").add()
    fold.check_replay()


@pytest.mark.parametrize(
    "parts",
    [
        {"sensor": "configure(self)", "sensor_body": "unit = 'C'"},
        {"command": "self.plant.sensors[-1].label = 'set from outside'"},
        {"plant": "configure(self)", "migration": MIGRATION.format("configure(site.plant)")},
        {"sensor": "configure(self)", "version": 1, "upcaster": UPCASTER.format("{'unit': 'C'}")},
    ],
)
def test_a_release_that_leaves_nothing_lacking_passes(plant, parts):
    fold, new = started(plant()), plant(**parts)
    fold.upgrade(new.app)
    fold.at(new.Site, "a").add()
    assert len(fold.actor(new.Site, "a").plant.sensors) == 2


def test_an_attribute_that_old_code_sets_and_deletes_is_no_mistake(plant):
    parts = {"sensor": "configure(self)", "command": "del self.plant.sensors[-1].unit"}
    fold, new = started(plant(**parts)), plant(**parts)
    fold.upgrade(new.app)
    assert fold.app.written is new.app


SPELLINGS = ["vars(self).update(unit='C')", "setattr(self, 'unit', 'C')", "configure(self)"]


@pytest.mark.parametrize("spelling", SPELLINGS)
@pytest.mark.parametrize("is_reversed", [False, True])
def test_an_attribute_is_kept_however_the_constructor_sets_it(plant, spelling, is_reversed):
    spellings = ["self.unit = 'C'", spelling][:: -1 if is_reversed else 1]
    old, new = (plant(sensor=each, plant=each) for each in spellings)
    fold = started(old)
    fold.upgrade(new.app)
    fold.at(new.Site, "a").add()
    if is_reversed:  # The older class does not name the attribute.
        with pytest.raises(UpgradeRefused, match=r"Sensor\.unit is gone"):
            fold.roll_back()
    else:
        fold.roll_back()
    stored = fold.actor((new if is_reversed else old).Site, "a").plant
    assert [each.unit for each in (stored, *stored.sensors)] == ["C"] * 3
    fold.check_replay()


INDIRECT = {
    "helper": {"sensor": "configure(self)"},
    "outside": {"command": "configure(self.plant.sensors[-1])"},
}


@pytest.mark.parametrize(
    ("older", "body"), [("helper", ""), ("outside", ""), ("helper", "unit = 'F'")]
)
def test_the_remedy_of_a_refused_rollback_keeps_what_older_code_sets(plant, older, body):
    old = plant(**INDIRECT[older])
    fold = started(old)
    parts = {"sensor": "self.unit = 'K'", "sensor_body": body}
    new = plant(**parts)
    fold.upgrade(new.app)
    fold.at(new.Site, "a").add()
    with pytest.raises(UpgradeRefused) as refused:
        fold.roll_back()
    # `leftfold upgrade` shows only this part of the refusal.
    advice = re.search("renamed=({.*})", values_dropped(str(refused.value)))

    fold.upgrade(plant(**parts, renamed=advice[1]).app)
    fold.upgrade(old.app)
    fold.at(old.Site, "a").add()
    assert [each.unit for each in fold.actor(old.Site, "a").plant.sensors] == ["C", "K", "C"]
    fold.check_replay()


@pytest.mark.parametrize("name", ["unit", "scale"])
def test_a_rollback_keeps_an_attribute_that_is_listed_as_renamed(plant, name):
    old = plant(**INDIRECT["helper"])
    fold = started(old)
    new = plant(sensor=f"self.{name} = 'K'", renamed={"Sensor.unit": name})
    fold.upgrade(new.app)
    fold.at(new.Site, "a").add()
    fold.roll_back()
    sensors = fold.actor(old.Site, "a").plant.sensors
    assert [*map(vars, sensors)] == [{"unit": "C"}, {"unit": "K"}]
    fold.check_replay()


@pytest.mark.parametrize("value", ["5", "Sensor.Probe()"])
def test_a_rollback_drops_a_new_attribute_only_on_request(plant, value):
    old = plant()
    new = plant(sensor_body="class Probe: ...", sensor=f"self.extra = {value}")
    fold = Folded(old.app)
    fold.upgrade(new.app)
    fold.at(new.Site, "a").add()
    with pytest.raises(UpgradeRefused, match=r"Sensor\.extra is gone"):
        fold.roll_back()

    with pytest.warns(ReleaseWarning, match=r"drops values: Sensor\.extra"):
        fold.roll_back(drop_values=True)
    assert [vars(each) for each in fold.actor(old.Site, "a").plant.sensors] == [{}]
    fold.check_replay()


def test_under_version_17_an_attribute_that_no_method_assigns_is_gone(plant):
    old = plant(sensor="self.unit = 'C'")
    fold = Folded(old.app, rules=17)
    fold.at(old.Site, "a").add()
    fold.offered.append(plant(sensor=SPELLINGS[0]).app)
    with pytest.raises(UpgradeRefused, match=r"drop stored values: Sensor\.unit is gone"):
        fold._activate(BuildRecord("1", 17).encode(), "upgrade")
    fold.check_replay()


METER = """
    class Meter:
        def __init__({}):
            {}

    class Site(Actor[str]):
        meters: list = field(default_factory=list)

        @command
        def add(self) -> None:
            self.meters.append(Meter(unit="kwh", value=7))

    app = App(actors=[Site])
"""


@pytest.mark.parametrize(
    ("parameters", "body"),
    [
        ("self, unit, *, value", "vars(self).update(unit=unit.upper(), value=value)"),
        ("self, **fields", "vars(self).update(fields)"),
    ],
)
def test_a_constructor_with_arguments_is_tried_too(monkeypatch, parameters, body):
    old = METER.format("self, unit, value", "self.unit, self.value = unit, value")
    fold = started(build_from(monkeypatch, old))
    restart(fold)
    gone = build_from(
        monkeypatch, METER.format("self, unit, value", "vars(self).update(unit=unit)")
    )
    with pytest.raises(UpgradeRefused, match=r'refused: Meter\.value is gone.*removed=\["Meter'):
        fold.upgrade(gone.app)
    new = build_from(monkeypatch, METER.format(parameters, body))
    fold.upgrade(new.app)
    assert vars(fold.actor(new.Site, "a").meters[0]) == {"unit": "kwh", "value": 7}


def test_the_leader_objects_to_what_the_default_factories_show(plant):
    fold = started(plant())
    fold.offered.append(plant(plant="configure(self)").app)
    fold.machine.load = fold.app_of
    assert "Plant now sets unit" in objection_to(fold.machine, BuildRecord("1", NEWEST))


def test_another_difference_between_constructors_is_reported(plant):
    fold = started(plant())
    with pytest.warns(ReleaseWarning) as caught:
        fold.upgrade(plant(plant="self.systems.append(self.rest)").app)
    (warning,) = map(str, (each.message for each in caught))
    assert "Plant.systems now starts as a list of 2 instead of a list of 1" in warning
    assert "need a migration" in warning


# The way back

ACCOUNT = """
    class Account(Actor[str]{options}):
        {field}

        @command
        def open(self) -> None: ...
    {conversions}
    app = App(actors=[Account])
"""
TO_EUROS = """
        @upcast(from_version=0, drops=["cents"])
        @staticmethod
        def to_euros(fields):
            return {"euros": fields["cents"] // 100}
"""
TO_CENTS = """
        @inverse(to_euros)
        @staticmethod
        def to_cents(fields):
            return {"cents": RESULT}
"""


@pytest.fixture
def account(monkeypatch):
    def account(field="euros: int = 0", options="", conversions=""):
        source = ACCOUNT.format(field=field, options=options, conversions=conversions)
        return build_from(monkeypatch, source)

    return account


@pytest.mark.parametrize(
    ("cents", "result", "warning"),
    [
        (
            1_050,
            "100 * fields['euros']",
            "not return Account.cents .* 1050 became 1000 in Account 'a'",
        ),
        (1_000, "fields['euros']", "not return Account.cents .* 1000 became 10 "),
        (1_000, "1 / 0", "cannot be rolled back: .*ZeroDivisionError"),
    ],
)
def test_an_upgrade_reports_the_values_that_would_not_return(account, cents, result, warning):
    old = account(f"cents: int = {cents}")
    fold = Folded(old.app)
    fold.at(old.Account, "a").open()
    new = account(options=", version=1", conversions=TO_EUROS + TO_CENTS.replace("RESULT", result))
    with pytest.warns(ReleaseWarning) as caught:
        fold.upgrade(new.app)
    assert re.search(warning, " ".join(str(each.message) for each in caught))
    assert fold.actor(new.Account, "a").euros == 10
    fold.check_replay()


CONTAINER = """
    from collections import Counter, defaultdict, deque

    class Box:
        def __init__(self):
            self.items = {stored}

    class Account(Actor[str], version={version}):
        box: Box = field(default_factory=Box)

        @command
        def open(self) -> None: ...
"""
REBUILDING = """
        @upcast(from_version=0, of=Box)
        @staticmethod
        def keep(old):
            return old

        @inverse(keep)
        @staticmethod
        def rebuild(new):
            items = new["items"]
            return {{"items": {}}}
    """


@pytest.mark.parametrize(
    ("stored", "returned", "loss"),
    [
        ("{'b': 1, 'a': 2}", "dict(sorted(items.items()))", "a dict of 2 .* one in another order"),
        ("deque([1], maxlen=3)", "deque(items)", "a deque of 1 with maxlen=3 .* a deque of 1"),
        ("defaultdict(int)", "defaultdict(list, items)", "int .* list"),
        ("Counter(a=1)", "dict(items)", "a Counter of 1 .* a dict of 1"),
    ],
)
def test_a_container_must_return_with_all_its_traits(monkeypatch, stored, returned, loss):
    def build(version, conversions=""):
        source = CONTAINER.format(stored=stored, version=version) + conversions
        return build_from(monkeypatch, source, "app = App(actors=[Account])")

    old = build(0)
    fold = Folded(old.app)
    fold.at(old.Account, "a").open()
    with pytest.warns(ReleaseWarning, match=loss):
        fold.upgrade(build(1, REBUILDING.format(returned)).app)
    with pytest.raises(UpgradeRefused, match=loss):
        fold.roll_back()


@pytest.mark.parametrize(
    ("parts", "ending"),
    [
        ({"field": "cents: int = 0"}, "."),
        (
            {"field": "cents: int = 0; note: str = ''"},
            "; that would drop the values of Account.note.",
        ),
        (
            {"options": ", version=1", "conversions": TO_EUROS},
            ", but not once an upcaster or a command has changed an actor of Account, whose version rises without an @inverse.",
        ),
        (
            {"options": ", version=1", "conversions": TO_EUROS + TO_CENTS},
            "; that would drop what the inverse of Account cannot keep.",
        ),
        (
            {"field": "cents: int = 0", "conversions": "@migration\n    def fill() -> None: ..."},
            "; it would not undo fill.",
        ),
    ],
)
def test_one_sentence_says_whether_a_release_can_be_rolled_back(account, parts, ending):
    old, new = account("cents: int = 0").app, account(**parts).app
    schemas = full_schema(old), full_schema(new.numbered(old.ids))
    sentence = summary(rollback_conditions(*schemas), *schemas)
    assert sentence == f"This release can be rolled back{ending}"


@pytest.mark.parametrize("is_leader", [False, True])
def test_watching_the_factories_leaves_nothing_in_the_modules(plant, is_leader):
    fold, new = started(plant()), plant(plant="MEMO['plant'] = 1", migration="MEMO = {}")
    if is_leader:
        fold.offered.append(new.app)
        fold.machine.load = fold.app_of
        assert objection_to(fold.machine, BuildRecord("1", NEWEST)) == ""
    else:
        fold.upgrade(new.app)
    assert new.MEMO == {}
