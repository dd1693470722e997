"""Every supported type, nested in every other, in the readers that need no replica: query strings,
OpenAPI, the JavaScript client, export, import and the console."""

import enum
import json
import math
import re
import subprocess
from collections import deque
from dataclasses import make_dataclass
from decimal import Decimal
from functools import cache
from itertools import count
from pathlib import Path
from types import new_class
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID

import attrs
import jsonschema
import pytest
from samples.edge_values import SAMPLES, Cash, nestings

from leftfold import (
    Actor,
    App,
    Command,
    Context,
    Unbounded,
    Was,
    actor,
    event,
    handler,
    message,
    query,
)
from leftfold.actors.codec.integers import encode, output_form
from leftfold.actors.codec.json_values import encode_json
from leftfold.actors.protocol.slot_layout import RawEvent
from leftfold.actors.schema.extreme_numbers import extreme_number
from leftfold.runtime.streams.records import EventRecords, MessageReader
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.json_requests import Problem, message_of_parameters
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages import web_schema
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.script import FOLDER
from leftfold.tools.commands.types import Declarations
from leftfold.tools.console import values

each_sample = pytest.mark.parametrize("at", range(len(SAMPLES)), ids=lambda at: SAMPLES[at].name)


def app_of(hints: dict[str, Any], **defaults: Any) -> tuple[App, Any, Any]:
    """An app, and its command and its query with these fields. The command is also an event."""
    body = {"__annotations__": hints, **defaults}
    Put, Get = (
        event(id=id, needs_key=False)(
            new_class(name, (Command[None],), {}, lambda names: names.update(body))
        )
        for id, name in enumerate(("Put", "Get"), 1)
    )

    @actor(id=1, key=str, emits=(Put,), allow="anyone")
    class Store:
        @handler
        def put(self, command: Put, context: Context) -> None: ...

        @query
        def get(self, query: Get) -> None: ...

    return App(actors=[Store], name="store", web=[Put, Get]), Put, Get


@cache
def case(at: int) -> tuple[App, Any]:
    """An app, and a command that has a field for each nesting of a sample."""
    hints, fields = zip(*nestings(SAMPLES[at]), strict=True)
    app, Put, _ = app_of({f"f{number}": hint for number, hint in enumerate(hints)})
    return app, Put(*fields)


def as_sent(at: int) -> Any:
    return json.loads(encode_json(case(at)[1]))


def parameters_of(name: str, value: Any, is_list: bool) -> list[tuple[str, str]]:
    if value is None:
        return []
    items = value if is_list else [value]
    return [(name, item if isinstance(item, str) else json.dumps(item)) for item in items]


# In a query string, 1 and "1" are the same text.
@pytest.mark.parametrize(
    "at", [at for at, each in enumerate(SAMPLES) if "1" not in each.values or each.hint is str]
)
def test_a_query_string_can_hold_every_value(at):
    (app, sent), fields = case(at), as_sent(at)
    parameters = [
        parameter
        for name, value in attrs.asdict(sent, recurse=False).items()
        for parameter in parameters_of(
            name, fields[name], isinstance(value, list | deque | tuple | set | frozenset)
        )
    ]
    assert encode(message_of_parameters(app.messages[2], parameters)) == encode(sent)


@pytest.mark.campaign
@each_sample
def test_openapi_describes_what_is_sent(at):
    document = json.loads(encode_json(openapi(Exposure(case(at)[0]), WebConfig(app="store:app"))))
    validator = jsonschema.Draft202012Validator(document | {"$ref": "#/components/schemas/Put"})
    # OpenAPI's numbers do not cover integers of thousands of digits.
    text, numbers = json.dumps(as_sent(at)), count(100)
    if SAMPLES[at].name == "int":
        text = re.sub(r'"-?0x\w+"(?!:)', lambda _: str(next(numbers)), text)
    validator.validate(json.loads(text))
    assert not validator.is_valid(json.loads(text) | {"f0": [[[]]]})


@pytest.mark.parametrize(("key", "valid"), [(bytes, "0aFF"), (UUID, str(UUID(int=1)))])
def test_openapi_describes_the_keys_and_numbers_that_a_request_may_have(key, valid):
    class Scale(Actor[key], allow="anyone"):
        @query(web=True)
        def weigh(self, grams: float, price: Decimal) -> None: ...

    document = openapi(Exposure(App(actors=[Scale])), WebConfig(app="scale:app"))
    keys, grams, price = (
        jsonschema.Draft202012Validator(each["schema"], format_checker=jsonschema.FormatChecker())
        for each in document["paths"]["/query/Scale/{key}/weigh"]["get"]["parameters"]
    )

    assert keys.is_valid(valid) and not keys.is_valid("text")
    assert grams.is_valid(1.5) and not grams.is_valid(None)
    assert price.is_valid(1.5) and price.is_valid("1.5")


def test_a_reply_spells_an_infinity_wherever_it_is():
    (floats,) = (sample for sample in SAMPLES if sample.hint is float)
    for hint, value in nestings(floats):
        app, Put, _ = app_of({"given": hint})
        id, body = app.encode(Put(value))
        assert b"null" not in Exposure(app).json_of(id, 0, body), hint


def test_openapi_allows_the_text_of_a_non_finite_float():
    app, Put, _ = app_of({"ratios": dict[str, list[float]]})
    document = json.loads(encode_json(openapi(Exposure(app), WebConfig(app="store:app"))))
    validator = jsonschema.Draft202012Validator(document | {"$ref": "#/components/schemas/Put"})

    validator.validate(json.loads(encode_json(Put({"a": [math.nan, -math.inf, 1.5]}))))
    assert not any(validator.is_valid({"ratios": {"a": [other]}}) for other in (None, "1.5"))


@pytest.mark.parametrize(
    "number", [math.nan, -math.inf, *map(Decimal, ["NaN", "Infinity", "1E+101", "0E-101"])], ids=str
)
def test_an_extreme_number_is_refused_at_any_depth_unless_its_field_asks_for_it(number):
    kind, fine = type(number), type(number)("1E+100")
    Part = make_dataclass("Part", [("size", kind)])
    shapes = [
        (kind | None, lambda held: held),
        (dict[str, tuple[int, list[kind]]], lambda held: {"a": (1, [fine, held])}),
        (dict[kind, int], lambda held: {held: 1}),
        (list[Part | Cash], lambda held: [Part(held)]),
    ]
    for hint, holding in shapes:
        Put, Asking = (app_of({"given": each})[1] for each in (hint, Annotated[hint, Unbounded]))

        assert extreme_number(Put(holding(number))).startswith("`given")
        assert extreme_number(Put(holding(fine))) is None
        assert extreme_number(Asking(holding(number))) is None
    assert extreme_number(app_of({"limit": kind}, limit=number)[1]()) is None
    assert extreme_number(app_of({"pair": tuple[int, kind]})[1]((10**5000, number)))


class Reading(NamedTuple):
    raw: Annotated[float, Unbounded]
    limit: float = math.inf


def test_the_fields_of_a_named_tuple_are_checked_one_by_one():
    Put = app_of({"given": Reading})[1]

    assert extreme_number(Put(Reading(math.nan))) is None
    assert extreme_number(Put(Reading(1.0, math.nan))).startswith("`given.limit`")


class Sample(TypedDict):
    raw: NotRequired[Annotated[float, Unbounded]]
    limit: NotRequired[float]


class Batch(TypedDict):
    first: NotRequired[Sample]


@pytest.mark.parametrize(
    ("hint", "holding"),
    [
        (Sample, lambda held: held),
        (Sample | list[float] | None, lambda held: held),
        (Batch, lambda held: {"first": held}),
        (list[Sample], lambda held: [{}, held]),
        (tuple[Sample, ...], lambda held: ({}, held)),
        (deque[Sample], lambda held: deque([held])),
        (dict[str, tuple[int, Sample]], lambda held: {"a": (1, {}), "b": (1, held)}),
    ],
)
def test_the_keys_of_a_typed_dict_are_checked_one_by_one(hint, holding):
    Put = app_of({"given": hint})[1]

    assert extreme_number(Put(holding({"raw": math.nan, "limit": 1.0}))) is None
    assert ".limit` must be" in extreme_number(Put(holding({"raw": 1.0, "limit": math.nan})))


def test_a_dict_beside_a_typed_dict_gets_no_exception():
    Put = app_of({"given": tuple[Sample, dict[str, float]]})[1]

    assert extreme_number(Put(({}, {"raw": math.nan})))


@pytest.mark.parametrize("cls", [list, deque])
def test_the_items_of_a_container_can_be_unbounded(cls):
    Put = app_of({"given": cls[Annotated[float, Unbounded]]})[1]

    assert extreme_number(Put(cls([math.nan]))) is None


@pytest.mark.parametrize("text", ["9007199254740993.0", "1.0000000000000000001", "1e-400"])
def test_a_query_string_rounds_nothing(text):
    hints = {"one": int | None, "many": dict[int, int], "prices": dict[str, Decimal]}
    Get = app_of(hints, many={}, prices={})[2]
    for parameter in ("one", text), ("many", f'{{"1": {text}}}'), ("many", f'{{"{text}": 1}}'):
        with pytest.raises(Problem, match="would be rounded"):
            message_of_parameters(Get, [parameter])

    exact = message_of_parameters(Get, [("one", "1.5e1"), ("prices", f'{{"a": {text}}}')])
    assert (exact.one, exact.prices) == (15, {"a": Decimal(text)})


def test_an_apps_own_problem_class_keeps_its_schema():
    app, _, _ = app_of({"problem": make_dataclass("Problem", [("number", int)])})
    schemas = openapi(Exposure(app), WebConfig(app="store:app"))["components"]["schemas"]
    assert list(schemas["Problem"]["properties"]) == ["number"]
    assert "detail" in schemas["leftfold.Problem"]["properties"]


@each_sample
def test_an_event_is_exported_and_a_command_imported(at):
    app, sent = case(at)
    record = EventRecords(app)(
        RawEvent((1, 0, 0), 0, 1, b"a", 1, 0, encode(sent, output_form), b"")
    )
    exported = json.loads(record.line)
    assert exported["fields"] == json.loads(encode_json(sent))

    content = MessageReader(app)(json.dumps(exported | {"fields": as_sent(at)}).encode())
    assert not content.unreadable and content.command.body == encode(sent)


def test_a_renamed_field_is_exported_under_both_names_and_imported_again():
    app, Put, _ = app_of({"price": Annotated[int, Was("cents")]})
    body = encode(Put(5))
    record = EventRecords(app)(RawEvent((1, 0, 0), 0, 1, b"a", 1, 0, body, b""))
    assert json.loads(record.line)["fields"] == {"price": 5, "cents": 5}
    assert MessageReader(app)(record.line).command.body == body


@each_sample
def test_the_console_reaches_every_part_by_its_label(at):
    def check(value):
        assert values.text_of(value).encode()
        labels = [label for label, _ in values.children(value)]
        assert len(set(labels)) == values.size_of(value)
        for label, part in values.children(value):
            assert values.child(value, label) is part, label
            check(part)

    sent = case(at)[1]
    check(sent)
    check(values.decoded(values.fingerprint(sent)))


def in_node(tmp_path: Path, script: str, given: Any) -> Any:
    module = tmp_path / "values.mjs"
    module.write_bytes((FOLDER / "leftfold-values.js").read_bytes())
    (tmp_path / "main.mjs").write_text(
        'import { readFileSync } from "node:fs";\n'
        'import { Reader, Writer, writeFields, encodeKey, decodeKey, hex, unhex } from "./values.mjs";\n'
        'const given = JSON.parse(readFileSync(0, "utf8"));\n'
        "const written = (schema, fields) => {\n"
        "  const out = new Writer();\n"
        '  writeFields(out, schema.messages[1].fields, fields, "Put", schema);\n'
        "  return hex(out.done());\n"
        "};\n"
        f"console.log(JSON.stringify({script}));\n"
    )
    output = subprocess.check_output(
        ["node", tmp_path / "main.mjs"], input=json.dumps(given).encode()
    )
    return json.loads(output)


@pytest.mark.long
def test_the_javascript_client_reads_and_writes_every_value(tmp_path):
    cases = [case(at) for at in range(len(SAMPLES))]
    given = [(web_schema.web_schema(app), encode(sent, output_form).hex()) for app, sent in cases]
    script = "given.map(([schema, body]) => written(schema, new Reader(unhex(body), schema, true).message(1)))"
    for (app, sent), body in zip(cases, in_node(tmp_path, script, given), strict=True):
        assert encode(app.decode(1, bytes.fromhex(body))) == encode(sent), sent


def test_javascript_confuses_neither_names_nor_containers(tmp_path):
    hints = {"either": dict[str, int] | list[int], "constructor": int, "valueOf": int, "new": int}
    app, Put, _ = app_of(hints, constructor=1, valueOf=2, new=3)
    body = in_node(
        tmp_path, "written(given, { either: [7], valueOf: 5 })", web_schema.web_schema(app)
    )
    assert app.decode(1, bytes.fromhex(body)) == Put([7], 1, 5, 3)


@pytest.mark.campaign
def test_pages_of_both_builds_read_and_write_a_renamed_field(tmp_path):
    app, Put, _ = app_of({"tags": Annotated[set[str], Was("labels", "marks")]})
    script = """[
      put => put,
      put => ({ ...put, tags: [...put.tags, "b"] }),
      put => ({ ...put, labels: [...put.labels, "b"] }),
      put => ({ marks: put.marks.add("b") }),
      put => ({ ...put, marks: [...put.marks, "b"] }),
      put => Object.assign(put, { labels: ["a", "b"] }),
      put => ({ tags: [...{ ...put }.labels, "b"] }),
      put => Object.assign(structuredClone(put), { tags: ["a", "b"] }),
      put => Object.assign(structuredClone(put), { labels: ["a", "b"] }),
      put => { put.tags.add("b"); return { ...put }; },
    ].map(edit => written(given[0], edit(new Reader(unhex(given[1]), given[0]).message(1))))"""
    given = json.loads(Exposure(app).schema), encode(Put({"a"})).hex()
    same, *edited = in_node(tmp_path, script, given)
    assert same == given[1]
    assert edited == [encode(Put({"a", "b"})).hex()] * 9


@pytest.mark.campaign
def test_a_copy_with_a_renamed_field_fits_a_message_that_has_only_one_of_its_names(tmp_path):
    renamed, Row, _ = app_of({"title": Annotated[str, Was("subject")]})
    row = "new Reader(unhex(given[2]), given[0]).message(1)"
    for name in ("title", "subject"):
        app, Put, _ = app_of({name: str})
        schemas = [json.loads(Exposure(each).schema) for each in (renamed, app)]
        script = f"written(given[1], {{ ...{row}, title: 'new' }})"
        body = in_node(tmp_path, script, [*schemas, encode(Row("old")).hex()])
        assert body == encode(Put("new")).hex()


@pytest.mark.campaign
def test_javascript_prefers_a_constant_to_a_float(tmp_path):
    Level = enum.IntEnum("Level", {"LOW": 1})
    app, Put, _ = app_of({"levels": list[float | Level]})
    body = in_node(tmp_path, "written(given, { levels: [1, 2] })", web_schema.web_schema(app))
    assert repr(app.decode(1, bytes.fromhex(body))) == repr(Put([Level.LOW, 2.0]))


@pytest.mark.campaign
def test_javascript_never_rounds_or_wraps_a_key(tmp_path):
    script = """[() => encodeKey("int", 2n ** 64n + 1n, "A"), () => decodeKey("int", encodeKey("int", 2n ** 53n + 1n))]
      .map(call => { try { return String(call()); } catch (error) { return error.name; } })"""
    assert in_node(tmp_path, script, None) == ["TypeError", "RangeError"]


@pytest.mark.campaign
def test_javascript_says_how_to_pass_a_tuple_as_a_key(tmp_path):
    script = """[["EURUSD", 3], 3]
      .map(key => { try { encodeKey("str", key, "Book"); } catch (error) { return error.message; } })"""
    for_array, for_number = in_node(tmp_path, script, None)
    assert "JSON.stringify(key)" in for_array
    assert for_number == "the key of Book is str, and not 3"


@pytest.mark.campaign
def test_javascript_changes_neither_a_large_constant_nor_broken_text(tmp_path):
    large = 2**53 + 1
    app, Put, _ = app_of({"id": Literal[1, large], "texts": list[str]}, texts=[])
    schema, body = web_schema.web_schema(app), encode(Put(large)).hex()
    script = f"""[
      () => new Reader(unhex(written(given, {{ id: {large}n }})), given, true).message(1).id,
      () => new Reader(unhex("{body}"), given, false).message(1).id,
      ...[{{ id: {large - 1}n }}, {{ id: 1, texts: ["\\ud83d"] }}, {{ id: 1, texts: [, "a"] }}]
        .map(fields => () => written(given, fields)),
    ].map(call => {{ try {{ return String(call()); }} catch (error) {{ return error.name; }} }})"""

    assert in_node(tmp_path, script, schema) == [str(large), "RangeError", *["TypeError"] * 3]
    assert f"id: 1 | {large}n;" in Declarations(schema, True).text()


def test_typescript_reaches_an_actor_with_a_lowercase_name_as_the_script_does():
    schema = web_schema.web_schema(app_of({})[0])
    text = Declarations(json.loads(json.dumps(schema).replace("Store", "store")), False).text()
    assert '  actor(name: "store"): { (key: string): store;' in text and "  store:" not in text


@pytest.mark.parametrize("name", ["Set", "Date", "Uint8Array", "string", "delete"])
def test_typescript_renames_a_class_whose_name_it_needs(name):
    app, _, _ = app_of({"held": make_dataclass(name, [("cash", Cash)])})
    schema = web_schema.web_schema(app)
    del schema["messages"]["1"]["kind"], schema["messages"]["1"]["actor"]  # Only an event now.
    assert f"export interface {name}_ {{" in Declarations(schema, False).text()


@pytest.mark.parametrize(
    ("hint", "texts", "expected"),
    [
        (dict[int | Decimal, int], ['[["1", 7]]'], {Decimal(1): 7}),
        (dict[float | Decimal, int], ['[["1.10", 7]]'], {Decimal("1.10"): 7}),
        (dict[int | Literal["5"], int], ['[["5", 7]]'], {"5": 7}),
        (dict[str, int | bytes], ['{"a": "1234"}'], {"a": b"\xd7m\xf8"}),
        (list[tuple[int | Decimal]], ['["1"]', "[2]"], [(Decimal(1),), (2,)]),
        (dict[str, int], ['{"a": "7"}'], {"a": 7}),
        (list[int | Decimal], ["1"], [1]),
        (list[dict[Decimal | Literal[1], bool]], ['[["0", false]]'], [{Decimal(0): False}]),
        (dict[str, Decimal | Literal[1]], ['{"a": "0", "b": 1}'], {"a": Decimal(0), "b": 1}),
        (list[Decimal | Literal[1]], ["0", "1"], [Decimal(0), 1]),
        (list[tuple[int | Decimal, int]], ['["1", "2"]'], [(Decimal(1), 2)]),
        (dict[bool, bool], ['{"1": 0}'], {True: False}),
    ],
)
def test_a_string_in_a_parameters_json_is_text_where_it_can_be(hint, texts, expected):
    cls = message(id=1)(type("Carrier", (), {"__annotations__": {"value": hint}}))
    read = message_of_parameters(cls, [("value", text) for text in texts])
    assert repr(read.value) == repr(expected)


def test_a_query_string_is_converted_once():
    @message(id=1)
    class Search:
        counts: dict[str, int]

        def __attrs_post_init__(self):
            object.__setattr__(self, "counts", {"all": 0} | self.counts)

    read = message_of_parameters(Search, [("counts", '{"a": 1}')])
    assert read.counts == {"all": 0, "a": 1}


def test_a_wrong_constant_in_a_query_string_is_named():
    Get = app_of({"size": Literal[1, 2]})[2]
    with pytest.raises(Problem, match=r"Invalid enum value 3 - at `\$.size`"):
        message_of_parameters(Get, [("size", "3")])
    with pytest.raises(Problem, match="Expected `int`"):
        message_of_parameters(Get, [("size", "1.0000000000000000001")])


@pytest.mark.campaign
def test_a_page_can_combine_the_members_of_a_flag(tmp_path):
    days = enum.IntFlag("Days", "SATURDAY SUNDAY")
    app, Put, _ = app_of({"days": days, "size": enum.IntEnum("Size", "SMALL LARGE")})
    script = """[[3, 1], [0, 1], [4, 1], [1, 3]].map(([days, size]) => {
      try { return written(given, { days, size }); } catch (error) { return error.name; }
    })"""
    both, neither, *refused = in_node(tmp_path, script, web_schema.web_schema(app))
    assert [app.decode(1, bytes.fromhex(body)) for body in (both, neither)] == [
        Put(3, 1),
        Put(0, 1),
    ]
    assert refused == ["TypeError"] * 2
