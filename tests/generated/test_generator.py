"""The generator itself: it covers the whole product, notices wrong values, and shrinks."""

import re
import subprocess
import sys
from functools import cache
from random import Random
from typing import get_args

import pytest
from generated_apps import pasted
from generated_apps.cases import ENDINGS, FIELD_CHANGES
from generated_apps.drawing import ACTOR_KEYS, FIELD, KINDS, SIZES, TypeDrawer, draw_case
from generated_apps.field_types import FLAVORS, Itself
from generated_apps.findings import Wrong
from generated_apps.formats import Format
from generated_apps.interruptions import INTERRUPTIONS
from generated_apps.names import Names
from generated_apps.readers import READERS
from generated_apps.routes import ROUTES
from generated_apps.shrinking import as_test, shrink
from generated_apps.sources import SOURCES
from generated_apps.undeclared import DIARIES, ENTRY_CHANGES, BareDict, BareList, TupleEnum
from generated_apps.values import source
from paths import SUPPORT

from leftfold.actors.codec.field_types import FIELD_TYPES
from leftfold.runtime.streams.stream import KINDS as STREAM_KINDS
from leftfold.tools.cli import COMMANDS
from leftfold.tools.sql.runner import Format as SqlFormat

SHOW_NO_VALUES = {
    "demo new bench": "they run apps of their own",
    "dev up": "they print what `run` and `upgrade --check` do",
    "kill pause members join survivors transfer skip": "they manage replicas",
    "config deploy certificates doctor": "they deal with settings and machines",
    "top stat metrics profile": "they show numbers, and the failures that `status` does",
    "quarantined": "no generated app diverges",
    "restored": "it shows none of the app's values",
    "streams kept": "they show positions",
}
USED_BY_HISTORIES = ("run", "snapshot", "backup", "restore", "work", "import", "fix", "call")


@cache
def cases():
    return [draw_case(seed, mode) for mode in SIZES for seed in range(200)]


@pytest.mark.long
def test_every_supported_type_is_drawn():
    actors = [actor for case in cases() for actor in case.actors]
    types = [type_ for actor in actors for field in actor.fields for type_ in field.type.walk()]
    sent = {row.name for row in FIELD_TYPES} - {"SecretStr"}  # Only a diary may hold one.
    assert {type_.kind for type_ in types} == sent == KINDS.keys()
    assert {type_.flavor for type_ in types if type_.kind == "class"} == {*FLAVORS, "model"}
    assert {Itself, BareDict, BareList, TupleEnum} <= {*map(type, types)}
    assert any(getattr(type_, "has_computed", False) for type_ in types)
    diaries = [actor.diary for actor in actors if actor.diary]
    assert {diary.declared_as for diary in diaries} == DIARIES.keys()
    assert {diary.change for diary in diaries} == {*ENTRY_CHANGES}
    keys = {row.name for row in FIELD_TYPES if row.can_be_actor_key}
    assert {actor.key.kind for actor in actors} == keys == set(ACTOR_KEYS)
    assert {actor.declared_key.kind for actor in actors} - keys == {"tuple", "NamedTuple", "enum"}


def test_call_and_set_get_every_supported_type():
    def kinds(is_chosen):
        fields = (
            case.actors[call.actor].fields[call.field]
            for case in cases()
            for call in case.calls
            if is_chosen(case, call)
        )
        return {t.kind for field in fields for t in field.type.walk()}

    assert kinds(lambda _, call: call.source == "leftfold call") == KINDS.keys()
    assert kinds(lambda case, _: "set" in case.readers) == KINDS.keys()


def test_every_command_that_shows_values_has_a_reader():
    read = {reader.command for reader in READERS.values()} - {""}
    others = " ".join(SHOW_NO_VALUES).split()
    assert sorted([*read, *USED_BY_HISTORIES, *others]) == sorted(dict(COMMANDS))


def test_every_sink_and_every_sql_format_has_a_reader():
    sinks = {reader.server or "file" for reader in READERS.values() if reader.command == "export"}
    assert {STREAM_KINDS[sink] for sink in sinks} == set(STREAM_KINDS.values())
    for name in {*get_args(SqlFormat)} - {"xlsx"}:  # A spreadsheet cannot hold every value.
        assert any(reader.startswith("sql") and name in reader for reader in READERS)


def test_every_entry_of_the_tables_is_drawn():
    calls = [call for case in cases() for call in case.calls]
    fields = [field for case in cases() for actor in case.actors for field in actor.fields]
    assert {call.source for call in calls} == SOURCES.keys()
    assert {call.route for call in calls} == ROUTES.keys()
    assert {call.ending for call in calls} == ENDINGS.keys()
    assert any(actor.has_audience for case in cases() for actor in case.actors)
    assert {change for field in fields for change in field.changes} == FIELD_CHANGES.keys()
    assert {name for case in cases() for name in case.readers} == READERS.keys()
    steps = {step for case in cases() for step in case.steps if isinstance(step, str)}
    assert steps == INTERRUPTIONS.keys()


@pytest.mark.campaign
def test_the_model_imports_nothing_from_leftfold():
    program = "import sys, generated_apps.model; assert 'leftfold' not in sys.modules"
    subprocess.run([sys.executable, "-c", program], cwd=SUPPORT, check=True)


@pytest.mark.campaign
def test_a_value_is_told_from_every_other():
    rng, format = Random(0), Format(bytes_as=("base64",))
    for _ in range(1_000):
        type_ = TypeDrawer(rng, Names(rng)).draw(FIELD, 2)
        value, other = type_.draw(rng), type_.draw(rng)
        type_.check(value, type_.to_json(value), format)
        if source(value) != source(other):
            with pytest.raises(Wrong):
                type_.check(value, type_.to_json(other), format)


def test_a_case_shrinks_to_a_test_of_what_matters():
    def fails(case):
        values = [source(call.value) for call in case.calls if call.ending == "reject"]
        return "log" in case.readers and any("datetime.date(" in value for value in values)

    shrunk = shrink(next(filter(fails, cases())), fails)
    (actor,), (call,) = shrunk.actors, shrunk.steps
    assert [field.type.kind for field in actor.fields] == ["date"]
    assert (call.route, call.ending, shrunk.readers) == ("put", "reject", ("log",))
    text = re.search(r"findings_of\((.*)\) == \[\]", as_test(shrunk))[1]
    assert eval(text, vars(pasted)) == shrunk
