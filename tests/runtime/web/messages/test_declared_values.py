"""How the web server builds arguments, and what it shows. test_declared_types.py compares all ways."""

import json
from datetime import UTC, datetime

import pytest
from jsonschema import Draft202012Validator
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import App, BadRequest, Folded, Rejected
from leftfold.actors.access.private_events import may_receive
from leftfold.actors.codec.integers import encode
from leftfold.actors.protocol import slot_layout
from leftfold.actors.protocol.entry_rules import making_utc
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.actors.protocol.slot_layout import SlotType, Status
from leftfold.actors.schema.routes import reply_types
from leftfold.actors.testing import slots_of
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.web.access.policy import Policy
from leftfold.runtime.web.access.principal import Principal
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.json_requests import Problem, message_of_body, message_of_parameters
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages.exposure import Exposure, is_internal
from leftfold.runtime.web.pages.page_arguments import checked_frame, rejected
from leftfold.runtime.web.wire.browser_protocol import Frame, rejection_frame
from leftfold.testing import AppWarning

# ruff: noqa: F811 (tests take that fixture)

TAKING = """
import attrs, enum, pydantic, typing, uuid
from annotated_types import Gt, MaxLen, Predicate
RUNS = []
{classes}
class Account(Actor[str], allow="anyone"):
    @command(web=True)
    def take(self, value: {hint}) -> None: ...
"""
TIMED = """
import collections
from datetime import datetime

@dataclass
class Visit:
    at: datetime

@dataclass
class Call:
    number: str
"""
HOOKED = """
@dataclass
class Value:
    count: int
    id: uuid.UUID = field(default_factory=uuid.uuid4)

    def __post_init__(self):
        RUNS.append(self.count)
        if self.count < 0:
            raise (ValueError, KeyError)[self.count]("why")
"""


def taking(release, classes, hint="Value"):
    return release(TAKING.format(classes=classes, hint=hint))


def from_page(module, value, version=0, bytes_max=1000):
    (route,) = module.app.commands.values()
    frame = Frame(SlotType.COMMAND, route.message_id, 1, 1, version, b"", encode({"value": value}))
    return checked_frame(route, frame, bytes_max)


def received(module, frame):
    return module.app.decode(frame.message_id, frame.body).value


@pytest.mark.parametrize("text", ["2026-01-01T00:30:00+02:00", "2025-12-31 17:30:00.000-0500"])
@pytest.mark.parametrize(
    ("hint", "wrap"),
    [
        ("datetime", lambda text: text),
        ("list[datetime | None]", lambda text: [None, text]),
        ("dict[datetime, int]", lambda text: {text: 1}),
        ("collections.deque[datetime]", lambda text: [text]),
        ("Visit", lambda text: {"at": text}),
        ("Visit | Call", lambda text: {"$type": "Visit", "at": text}),
    ],
)
def test_a_local_time_from_a_page_keeps_its_offset_or_is_read_in_utc(release, hint, wrap, text):
    module, sent = taking(release, TIMED, hint), datetime.fromisoformat(text)
    frame = from_page(module, wrap(text))
    assert repr(sent) in repr(received(module, frame))
    with making_utc(True):
        assert repr(sent.astimezone(UTC)) in repr(received(module, frame))


@pytest.mark.parametrize(
    ("text", "detail"),
    [
        (r'"\ud83c"', r"lone surrogate .ud83c"),
        (r'"\ud83c\udf0d\uDF0D and more"', r"lone surrogate .uDF0D"),
        (r'"\ud83c\udf0d \\ud83c', "truncated"),
    ],
)
def test_half_of_a_character_in_json_is_named(release, text, detail):
    (route,) = taking(release, "", "dict[str, str]").app.commands.values()
    value = f'{{"a": {text}}}'
    with pytest.raises(Problem, match=detail):
        message_of_body(route.message, f'{{"value": {value}}}'.encode())
    with pytest.raises(Problem, match=detail):
        message_of_parameters(route.message, [("value", value)])


def test_a_constructor_runs_once_and_draws_its_default_before_the_log(release):
    module = taking(release, HOOKED, "dict[str, list[Value]]")
    frame = from_page(module, {"a": [{"count": 1}]})
    message_of_body(module.Account.take.message, b'{"value": {"a": [{"count": 2}]}}')
    assert module.RUNS == [1, 2]
    assert received(module, frame) == received(module, frame)


@pytest.mark.parametrize(
    ("value", "options", "reason"),
    [
        ({"count": "1"}, {}, "Expected `int`, got `str` - at `$.value[0].count`"),
        ({}, {}, "missing required field `count` - at `$.value[0]`"),
        ({"count": -2}, {}, "why - at `$.value[0]`"),
        ({"count": 1, "newer": 1}, {}, "no field value.newer"),
        ({"count": 1}, {"version": 1}, "version 1"),
        ({"count": 1}, {"bytes_max": 70}, "too large"),
    ],
)
def test_a_page_is_told_what_is_wrong(release, value, options, reason):
    outcome = from_page(taking(release, HOOKED, "list[Value]"), [value], **options)
    assert outcome.status == Status.BAD_REQUEST and reason in outcome.body.decode()
    assert not is_internal(outcome.status, outcome.body)


def test_the_bug_of_a_constructor_is_not_shown(release):
    outcome = from_page(taking(release, HOOKED), {"count": -1})
    assert is_internal(outcome.status, outcome.body)


DOUBLING = {
    "alias": """
@pydantic.dataclasses.dataclass
class Value:
    count: Annotated[int, pydantic.AfterValidator(lambda n: 2 * n)] = pydantic.Field(0, alias="n")
""",
    "positional": """
@attrs.define(init=False)
class Value:
    count: int
    def __init__(self, count, /, factor=2):
        self.count = factor * count
""",
    "keywords": """
@dataclass
class Value:
    count: int
    def __init__(self, **fields):
        self.count = 2 * fields["count"]
""",
}


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("name", DOUBLING)
def test_fields_find_their_parameters(release, name):
    module = taking(release, DOUBLING[name])
    Folded(module.app)
    assert received(module, from_page(module, {"count": 3})).count == 6


def test_a_constructor_that_takes_no_fields_is_skipped_in_the_code_of_a_log(release):
    with code_of_a_log():
        module = taking(release, DOUBLING["keywords"].replace("**fields", "text"))
    assert received(module, from_page(module, {"count": 3})).count == 3


DESCRIBED = """
Days = enum.IntFlag("Days", "SATURDAY SUNDAY")
Cents = typing.NewType("Cents", Annotated[int, Gt(0)])

@pydantic.dataclasses.dataclass
class Value:
    days: Days
    tips: Annotated[list[Cents], MaxLen(3)] | None
    price: Annotated[Decimal, Gt(0)]
    code: str = pydantic.Field("SECRET", pattern="^S")
    note: str = "SECRET"
    paid: bool = field(default=False, init=False)
"""


def test_openapi_has_constraints_and_no_defaults(release):
    module = taking(release, DESCRIBED, 'Value, token: str = "SECRET"')
    document = openapi(Exposure(module.app), WebConfig(app="a:app"))
    schemas = document["components"]["schemas"]
    fields = schemas["Value"]["properties"]

    assert "SECRET" not in json.dumps(document)
    cents = {"type": "integer", "exclusiveMinimum": 0}
    assert {"type": "array", "items": cents, "maxItems": 3} in fields["tips"]["anyOf"]
    assert fields["price"]["x-constraints"] == ["must be greater than 0"]
    assert fields["code"]["pattern"] == "^S" and fields["paid"]["readOnly"]
    assert schemas["Days"]["type"] == "integer" and "enum" not in schemas["Days"]


@pytest.mark.parametrize("flags", ["0", "re.IGNORECASE"])
def test_openapi_allows_what_a_compiled_pattern_does(release, flags):
    hint = f"Annotated[str, pydantic.Field(pattern=re.compile('^a', {flags}))]"
    module = taking(release, "import re", hint)
    document = openapi(Exposure(module.app), WebConfig(app="a:app"))
    content = document["paths"]["/ask/Account/{key}/take"]["post"]["requestBody"]["content"]
    accepts = Draft202012Validator(document | content["application/json"]["schema"]).is_valid

    assert accepts({"value": "A"}) == (flags == "re.IGNORECASE")


PRICED = """
@dataclass
class Cash:
    amount: Decimal

@dataclass
class Voucher: ...

@dataclass
class Receipt: ...

@query(web=True, allow="anyone")
def copy_of(receipt: Receipt) -> Receipt: ...
"""


def test_openapi_closes_only_requests_and_describes_decimals(release):
    module = taking(release, PRICED, "Cash | Voucher")
    app = App(actors=[module.Account], functions=[module.copy_of])
    document = openapi(Exposure(app), WebConfig(app="a:app"))
    content = document["paths"]["/ask/Account/{key}/take"]["post"]["requestBody"]["content"]
    accepts = Draft202012Validator(document | content["application/json"]["schema"]).is_valid
    cash = {"$type": "Cash", "amount": "1"}

    for amount in "1.10", "-1E+30", ".5":
        assert accepts({"value": cash | {"amount": amount}})
    assert not accepts({"value": cash | {"amount": "ten"}})
    assert not accepts({"value": cash | {"tip": 1}}) and not accepts({"value": cash, "tip": 1})
    assert "additionalProperties" not in document["components"]["schemas"]["Receipt"]


def test_an_omitted_argument_gets_the_default_inside_its_pydantic_field(release):
    classes = "@dataclass\nclass Value:\n    tags: list[str] = pydantic.Field(default_factory=list)"
    with code_of_a_log():
        module = taking(
            release, classes, "Value = pydantic.Field(), count: int = pydantic.Field(3)"
        )
    (route,) = module.app.commands.values()
    expected = module.Account.take(module.Value([]), 3)

    assert openapi(Exposure(module.app), WebConfig(app="a:app"))["paths"]
    assert module.app.decode(route.message_id, from_page(module, {}).body) == expected
    assert message_of_body(route.message, b'{"value": {}}')[0] == expected
    with pytest.raises(Problem, match="missing required field `value`"):
        message_of_body(route.message, b"{}")


OPEN = """
@event(web=True, needs_key=False)
class Said: ...

class Account(Actor[str]{rule}):
    @command(web=True)
    def say(self) -> None:
        self.context.emit(Said())

    @command
    def audit(self) -> None: ...

@command(web=True{rule})
def announce(context: Context, to: list[str] | None) -> None:
    if to is None:
        context.emit(Said())
    else:
        context.emit(Said(), to=to)
"""


def test_the_event_of_an_old_builds_function_reaches_only_whom_it_names(release):
    with code_of_a_log(15):
        module = release(OPEN.format(rule=', allow="anyone"'))
    fold = Folded(module.app)
    fold.at(module.Account, "a").say()
    fold.ask(module.announce(["ann"]))
    fold.ask(module.announce(None))

    receivers = []
    for entry in fold.log[-3:]:
        slot = slots_of(entry.egress)[0]
        event = frames.decode(slot[: slot_layout.HEADER.unpack_from(slot)[0]])
        audience = Policy.of(Exposure(fold.app)).audience_of(event)
        receivers.append([name for name in (b"ann", b"bob") if may_receive(audience, name)])
    assert receivers == [[b"ann", b"bob"], [b"ann"], []]


def test_pages_get_nothing_that_an_old_build_leaves_without_a_guard(release):
    with code_of_a_log(15):
        app = Folded(release(OPEN.format(rule="")).app).app
    policy = Policy.of(Exposure(app))
    ids = {".".join(names): route.message_id for names, route in policy.exposure.routes.items()}
    events = policy.exposure.events.values()

    for principal in Principal(""), Principal("ann"):
        refusal = policy.check_call(principal, ids["Account.say"], is_command=True)
        assert "has no guard" in refusal.reason and "allow=" in refusal.reason
        is_refused = {
            app.actor_types[actor].is_keyless: bool(
                policy.check_subscription(principal, actor, event, b"a")
            )
            for actor, event in events
        }
        assert is_refused == {False: True, True: False}


def test_folded_has_the_limits_of_a_replica(release, tmp_path):
    limits = ReplicaConfig(directory=tmp_path, app="a:app").limits
    assert limits.frame_bytes_max == slot_layout.FRAME_BYTES_MAX
    assert frames.CALLER_BYTES_MAX == slot_layout.CALLER_BYTES_MAX
    source = (
        TAKING.format(classes="", hint="str") + "    @query\n    def read(self, value: str): ..."
    )
    module = release(source)
    fold = Folded(module.app, rules=12)  # tests/actors/test_message_sizes.py has the later limit.
    account = fold.at(module.Account, "a", caller="ann")
    room = slot_layout.SMALL_FRAME_BYTES_MAX - slot_layout.COMMAND.size - len("a" + "ann") - 10
    for method in account.take, account.read:
        with pytest.warns(AppWarning, match="W501"):
            method("x" * room)
        with pytest.raises(BadRequest, match="the request has 65537 bytes"):
            method("x" * (room + 1))
    with pytest.raises(BadRequest, match="the key has 1025 bytes"):
        fold.at(module.Account, "k" * 1025).read("")
    with pytest.raises(ValueError, match="caller"):
        fold.at(module.Account, "a", caller="c" * 257).take("")


FILLED_IN = """
import typing
from leftfold import Rejected

@dataclass(frozen=True)
class User:
    name: str

@dataclass(frozen=True)
class Admin(User):
    password: str = "SECRET"

@dataclass(frozen=True)
class Robot: ...

class Row(typing.TypedDict):
    name: str

@dataclass
class Value:
    owner: {hint} = {default}
    {hook}

class Taken(Rejected):
    value: Value

class Account(Actor[str], allow="anyone"):
    @query(web=True)
    def read(self) -> list[Value]:
        raise Taken(value=Value())
"""


@pytest.mark.parametrize("by_hook", [False, True])
@pytest.mark.parametrize(
    ("hint", "value"),
    [
        ("User", "Admin('ann')"),
        ("User | Robot", "Admin('ann')"),
        ("tuple[Admin | None, User]", "(None, Admin('ann'))"),
        ("dict[str, list[User]]", "{'a': [Admin('ann')]}"),
        ("frozenset[User]", "frozenset([Admin('ann')])"),
        ("User", "{'name': 'ann', 'password': 'SECRET'}"),
        ("Row", "{'name': 'ann', 'password': 'SECRET'}"),
    ],
)
def test_what_a_hook_or_a_default_fills_in_is_shown_as_declared(release, hint, value, by_hook):
    default = "None" if by_hook else f"field(default_factory=lambda: {value})"
    hook = f"def __post_init__(self): self.owner = {value}" if by_hook else ""
    module = release(FILLED_IN.format(hint=f"{hint} | None", default=default, hook=hook))
    exposure = Exposure(module.app)
    reply = (
        module.app.id_of(reply_types(module.Account.read.message)[0]),
        0,
        encode({"value": [{}]}),
    )
    shown = [exposure.current(*reply), exposure.json_of(*reply)]
    if by_hook and "Robot" not in hint:
        body = rejected(module.Taken(value=module.Value())).body
        shown.append(rejection_frame(exposure.rejection(Status.REJECTED, body)))

    for each in shown:
        assert b"ann" in each and b"SECRET" not in each


def test_a_constructors_error_fails_the_call_if_its_field_would_arrive_as_the_default():
    class Short(Rejected):
        missing: int = 0

    outcome = rejected(Short("no", missing=2.5))
    assert outcome.status == Status.FAILED and b"`missing` of Short" in outcome.body
