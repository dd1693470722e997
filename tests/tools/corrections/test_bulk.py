"""`leftfold set --from` in memory: which values it sets, and which files it reads."""

import io
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

import duckdb
import pyarrow
import pytest
from msgspec import inspect
from operating import apply_rows, plan_rows, row_file
from samples.edge_values import SAMPLES, nestings

from leftfold import Actor, App, Folded, Rejected, command, index, state
from leftfold.actors.machine.requests.cell_values import cell_readings, kind_of
from leftfold.actors.machine.requests.row_queries import _is_same
from leftfold.actors.machine.requests.terminal_queries import first_fitting
from leftfold.actors.system_messages.operator_requests import CellKind, Columns
from leftfold.runtime.errors import OperatorError
from leftfold.tools.corrections import pacing, spools
from leftfold.tools.sql import formats
from leftfold.tools.sql.columns import Converter


@dataclass
class Route:
    city: str = ""
    scans: dict[str, int] = field(default_factory=dict)


class Parcel(Actor[str]):
    tracking: str | None = index(None, unique=True)
    note: str = ""
    grams: int = 0
    volume: float = 0.0
    route: Route = Route()

    @command
    def label(self, tracking: str | None, grams: int = 0) -> None:
        self.tracking = tracking
        self.grams = grams


@pytest.fixture
def fold():
    fold = Folded(App(actors=[Parcel]))
    for key in "abc":
        fold.at(Parcel, key).label(None, 2)
    return fold


@pytest.fixture
def plan(fold, tmp_path):
    def plan(content, **options):
        return plan_rows(fold, "Parcel", row_file(tmp_path / "rows", content), **options)

    return plan


def described(field, kind=CellKind.TEXT):
    return lambda places: Columns([field], CellKind.TEXT, [kind] * len(places))


def values(fold, name):
    return [getattr(fold.actor(Parcel, key), name) for key in "abc"]


def test_later_writes_win_even_after_the_preview(fold, plan):
    rows = "key,tracking\na,T1\nb,T2\nc,T3\nd,T4\n"
    fold.at(Parcel, "b").label("since")
    bulk = plan(rows)
    assert bulk.planned == {"set": 2, "left_alone": 1, "no_actor": 1}
    fold.at(Parcel, "a").label("meanwhile")
    apply_rows(bulk)
    assert values(fold, "tracking") == ["meanwhile", "since", "T3"]
    assert "line 2: the value has changed in the meantime" in bulk.problems[0]
    assert plan(rows, is_new=True).planned == {"already_set": 1, "left_alone": 2, "no_actor": 1}
    apply_rows(plan(rows, overwrites=True, is_new=True))
    assert values(fold, "tracking") == ["T1", "T2", "T3"]


@pytest.mark.parametrize("overwrites", [False, True])
def test_an_expected_value_takes_the_place_of_the_default(fold, plan, overwrites):
    fold.at(Parcel, "c").label(None, 0)
    apply_rows(
        plan("key,grams,if grams\na,2000.000,2\nb,3000,3\nc,4000,4\n", overwrites=overwrites)
    )
    assert values(fold, "grams") == [2000, 2, 0]


def test_a_unique_index_fails_only_the_row_that_violates_it(fold, plan):
    bulk = apply_rows(plan("key,tracking\na,T1\nb,T1\nc,T3\n"))
    assert (bulk.values_failed, values(fold, "tracking")) == (1, ["T1", None, "T3"])


def test_a_dict_is_set_by_its_items_and_not_emptied_with_its_record(fold, plan):
    apply_rows(plan("key,item_key,route.scans[item_key]\na,x].y,1\na,7,2\na,[1],3\n"))
    assert fold.actor(Parcel, "a").route.scans == {"x].y": 1, "7": 2, "[1]": 3}
    with pytest.raises(OperatorError, match=r"would empty route\.scans"):
        plan('[{"key": "a", "route": {"city": "Graz"}}]', overwrites=True, is_new=True)


@pytest.mark.parametrize(
    ("hint", "written", "key"),
    [
        (datetime, "2030-01-02 03:04:05+00", datetime(2030, 1, 2, 3, 4, 5, tzinfo=UTC)),
        (timedelta, "2 days 00:00:01", timedelta(days=2, seconds=1)),
    ],
)
def test_the_key_of_an_item_is_read_as_sql_writes_it(tmp_path, hint, written, key):
    class Diary(Actor[str]):
        pages: dict[hint, int] = {}  # noqa: RUF012

        @command
        def open(self) -> None: ...

    fold = Folded(App(actors=[Diary]))
    fold.at(Diary, "a").open()
    file = row_file(tmp_path / "rows", f"key,item_key,pages[item_key]\na,{written},7\n")
    apply_rows(plan_rows(fold, Diary.__qualname__, file))
    assert fold.actor(Diary, "a").pages == {key: 7}


@pytest.mark.parametrize(("key", "field"), [("key", "_key"), ("_key", "key")])
def test_a_field_may_have_the_name_of_the_key(tmp_path, key, field):
    (row,) = row_file(tmp_path / "rows", f"{key},{field}\na,b\n").rows(described(field))
    assert row[1:3] == ("a", [(field, "b", None)])


def test_an_app_can_forbid_it(tmp_path):
    fold = Folded(App(actors=[Parcel], corrections=False))
    with pytest.raises(Rejected, match="forbids corrections"):
        plan_rows(fold, "Parcel", row_file(tmp_path / "rows", "key,note\na,b\n"))


@pytest.mark.parametrize(
    "content",
    [
        'key,tracking,note\r\na,null,"""ü"""\r\nb,"",\'=1\r\nc,,\r\n',
        '\ufeffsep=;\nkey;tracking;note;\na;null;"""ü""";\n;;;\nb;"";\'=1;\n  \nc;;;',
        'note\tkey\ttracking\r"""ü"""\ta\tnull\r=1\tb\t""\r',
        '{"key":"a","tracking":"null","note":"\\"ü\\""}\n{"key":"b","tracking":"","note":"=1"}\n',
    ],
)
def test_strings_arrive_as_they_are_in_each_form_of_a_file(fold, plan, content):
    apply_rows(plan(content))
    assert values(fold, "tracking") == ["null", "", None]
    assert values(fold, "note") == ['"ü"', "=1", ""]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("key,grams\na,1\nb,heavy\n", "line 3: grams takes int"),
        ("key,volume\na,1.5\nb,NaN\n", "line 3: volume takes no NaN"),
        ("key,grams\na,\n", "line 2: grams takes int"),
        ("key,gram\na,1\n", "'gram' is no field; there are tracking"),
        ("key,note\na,x\na,y\n", "line 3: note of this actor is given twice"),
        ("key,note\na,x,y\n", "line 2: it has 3 cells"),
        ('key,note\na,"x\nb,y\n', "line 2: a quote is never closed"),
        ("key,tracking\na,1.23457E+11\n", "a spreadsheet may have rounded"),
        ("key,tracking\na,9.40011189956254E+021\n", "pass --allow-exponents"),
        ("key;tracking\na;-1,2E+100\n", "a spreadsheet may have rounded"),
        ("key,note,skip note\na,x,perhaps\n", "`skip note` takes true or false"),
        ("key;grams\na;2.000\n", "is 2000 or 2.0000: pass --decimal-sign"),
        ("id,note\na,x\n", "one of them `key`"),
        ("key,note,if grams\na,x,y\n", "but no column `grams`"),
        ("key,note\na,ü\n".encode("latin-1"), "line 2: this is not text in utf-8"),
        ('[{"key": "a", "note": "x"}, {"key": null, "note": "x"}]', "row 2: its key is missing"),
        ('[{"key": "a", "note": "x"},', "truncated"),
        pytest.param(f"key,note\na,{'x' * 70_000}\n", "more than 56 KiB", id="large"),
    ],
)
def test_a_mistake_is_named_before_anything_is_set(plan, content, message):
    with pytest.raises(OperatorError, match=re.escape(message)):
        plan(content)


def test_places_with_the_same_hash_are_not_taken_for_the_same(fold, plan, monkeypatch):
    monkeypatch.setattr(spools, "hash", lambda _: 7, raising=False)
    apply_rows(plan("key,note\na,x\nb,y\nc,z\n"))
    assert values(fold, "note") == ["x", "y", "z"]


def test_a_long_file_sets_integers_of_any_size(fold, plan):
    grams = {f"p{power}": 2**power for power in range(100)}
    for key in grams:
        fold.at(Parcel, key).label(None)
    apply_rows(plan("key,grams\n" + "".join(f"{key},{each}\n" for key, each in grams.items())))
    assert {key: fold.actor(Parcel, key).grams for key in grams} == grams


def test_an_honest_exponent_can_be_allowed(fold, tmp_path):
    file = row_file(tmp_path / "rows", "key,note\na,1E+12\n", allows_exponents=True)
    apply_rows(plan_rows(fold, "Parcel", file))
    assert fold.actor(Parcel, "a").note == "1E+12"


def test_a_mistake_in_a_whole_column_is_named_once(plan):
    with pytest.raises(OperatorError) as refused:
        plan("key,route.town\na,1\nb,2\nc,3\n")
    _, mistake = str(refused.value).splitlines()
    assert "line 2 and others: " in mistake


@pytest.mark.parametrize(
    ("content", "is_suspect"),
    [("key,note\n7,x\n", True), ("key,note\n007,x\n", False), ('{"key": 7, "note": "x"}', False)],
)
def test_keys_that_may_have_lost_their_zeros_are_noticed(plan, content, is_suspect):
    assert plan(content).may_lack_zeros is is_suspect


@pytest.mark.campaign
@pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: sample.name)
def test_what_sql_writes_is_read_back(sample, tmp_path):
    with duckdb.connect() as database:
        database.execute("set TimeZone = 'UTC'")
        for hint, value in nestings(sample):
            holder = state(type("Holder", (), {"__annotations__": {"held": hint}, "held": None}))
            info = inspect.type_info(holder).fields[0].type
            held = Converter(is_computed=False, keeps_places=True).array(info, [value], "held")
            relation = database.from_arrow(pyarrow.table({"key": ["a"], "held": held}))
            columns = formats.columns_of(relation)
            table = pyarrow.table(formats.as_strings(relation, columns))
            for name, write in (("json", formats.write_json), ("csv", formats.write_csv)):
                write(table, columns, output := io.BytesIO())
                file = row_file(tmp_path / "rows", output.getvalue())
                ((_, _, ((_, text, _),), _),) = file.rows(described("held", kind_of(info)))
                if name == "csv" and re.match(r"[\[{].*?[-\d]{4301}", text or ""):
                    continue  # No parser takes a number of this length in JSON.
                readings = cell_readings(text, info, is_json=file.is_json)
                assert _is_same(first_fitting(readings, info, "held"), value), (name, hint)


@pytest.mark.parametrize("round_trip_s", [0.001, 0.07])
@pytest.mark.parametrize("row_s", [0.0001, 0.002])
def test_a_batch_is_short_work_whatever_the_distance(round_trip_s, row_s):
    now_s, batches = 0, []
    paced = pacing.paced(range(5_000), lambda _: 10, lambda: now_s)
    for batch in paced:
        now_s += round_trip_s + row_s * len(batch)
        batches.append(batch)
    assert [row for batch in batches for row in batch] == [*range(5_000)]
    assert all(0.5 <= len(batch) * row_s / pacing.WORK_S < 2 for batch in batches[30:-1])
