"""pydantic sees a request once on each way in, and leftfold differs from FastAPI only as documented."""

import json
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import jsonschema
import pytest
from operating import prepare_call
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded
from leftfold.actors.codec.integers import decode_any, encode
from leftfold.actors.codec.json_values import encode_json
from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.actors.schema.extreme_numbers import extreme_number
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.operator_requests import PrepareCall
from leftfold.runtime.streams.records import MessageReader
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.json_requests import Problem, message_of_body, message_of_parameters
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.messages.web_schema import web_schema
from leftfold.runtime.web.pages.page_arguments import checked_frame
from leftfold.runtime.web.wire.browser_protocol import Frame

# ruff: noqa: F811 (tests take that fixture)

APP = """
import attrs, pydantic, typing
from datetime import datetime
from pydantic import *
from leftfold import Rejected
{classes}
class Account(Actor[str], allow="anyone"):
    @command(web=True)
    def take(self, value: {hint}) -> {reply}:
        return {result}
"""


def taking(release, classes, hint="Value", reply="None", result="None"):
    source = APP.format(classes=classes, hint=hint, reply=reply, result=result)
    return release(source, options="imports=[Account.take]")


def route_of(module):
    (route,) = module.app.commands.values()
    return route


def over_http(module, value):
    text = value if type(value) is str else json.dumps(value)
    route = route_of(module)
    message, _ = message_of_body(route.message, f'{{"value": {text}}}'.encode())
    if reason := extreme_number(message):
        raise ValueError(reason)
    return route.decode(encode_body(message)).value


def in_query_string(module, value):
    route = route_of(module)
    message = message_of_parameters(route.message, [("value", json.dumps(value))])
    return route.decode(encode_body(message)).value


def from_page(module, value):
    route = route_of(module)
    frame = Frame(SlotType.COMMAND, route.message_id, 1, 1, 0, b"", encode({"value": value}))
    checked = checked_frame(route, frame, 60_000)
    if not isinstance(checked, Frame):
        raise ValueError(checked.body.decode())  # noqa: TRY004
    return route.decode(checked.body).value


def imported(module, value):
    line = {"key": "a", "message": "Account.take", "fields": {"value": value}}
    content = MessageReader(module.app)(json.dumps(line).encode())
    if content.unreadable:
        raise ValueError(content.unreadable)
    body = content.command.body
    return route_of(module).decode(body[body.index(b"\x81\xa5value") :]).value


def called(module, value):
    prepared = prepare_call(Folded(module.app), "Account", "a", "take", json.dumps(value))
    return route_of(module).decode(prepared.command.body).value


WAYS = [over_http, in_query_string, from_page, imported, called]
ORDER = """
@dataclass
class Link:
    url: Annotated[str, AfterValidator(str.upper)]

class Line(BaseModel):
    cents: int = Field(alias="priceInCents")

    @model_validator(mode="before")
    @classmethod
    def from_euros(cls, data):
        if "euros" in data:
            data["priceInCents"] = 100 * data.pop("euros")
        if data["priceInCents"] < 0:
            raise ValueError("no refunds")
        return data | {"added": 1}

    @model_validator(mode="after")
    def add_fee(self):
        self.cents += 25
        return self

class Value(BaseModel):
    lines: list[Line]
    link: Link | None = None
    password: SecretStr | None = None
    weight: float = 0.0
    label: Annotated[str, AfterValidator(lambda text: text or 0)] = "none"
    _checked: bool = False

    @model_validator(mode="after")
    def check(self):
        self._checked = self.label == "private"
        return self
"""


@pytest.mark.parametrize("send", WAYS)
def test_each_validator_runs_once(release, send):
    body = {"lines": [{"cents": 100}, {"euros": 2}], "link": {"url": "a"}}
    value = send(taking(release, ORDER), body)
    assert ([line.cents for line in value.lines], value.link.url) == ([125, 225], "A")
    assert value.model_fields_set == {"lines", "link"}


@pytest.mark.parametrize("send", WAYS)
def test_what_is_wrong_is_refused_with_its_path(release, send):
    module = taking(release, ORDER)
    for fields, problem in [
        ({"lines": [{"cents": -1}]}, r"no refunds - at `.*value.lines\[0\]`"),
        ({"lines": [{"cents": 1, "cnets": 2}]}, "no field `cnets`; its fields are: priceInCents"),
        ({"link": {"url": "a", "title": ""}}, "no field `title`.* at `.*value.link`"),
        ({"password": "**********"}, "got its mask"),
        ({"label": ""}, "Expected `str`, got `int` - at `.*value.label`"),
        ({"label": "private"}, "Value._checked was set, but private attributes are not sent"),
    ]:
        with pytest.raises(Exception, match=problem):
            send(module, {"lines": []} | fields)


@pytest.mark.parametrize("send", [over_http, from_page])
def test_the_limits_on_numbers_apply_to_the_result(release, send):
    with pytest.raises(ValueError, match=r"value\.weight` must be a finite number"):
        send(taking(release, ORDER), {"lines": [], "weight": "inf"})


def test_no_validator_sees_a_request_that_is_too_deep(release):
    classes = "class Value(BaseModel):\n    data: Annotated[int, BeforeValidator(lambda _: 0)]"
    with pytest.raises(Problem, match="nested too deeply"):
        over_http(taking(release, classes), '{"data": %s}' % ("[" * 2_000 + "]" * 2_000))


def test_a_validator_cannot_make_a_mask(release):
    classes = """
class Value(BaseModel):
    pin: Annotated[SecretStr, AfterValidator(lambda _: SecretStr("*" * 10))]
"""
    with pytest.raises(Problem, match="got its mask"):
        over_http(taking(release, classes), {"pin": "1"})


def test_a_validator_cannot_return_a_subclass(release):
    classes = """
class Inner(BaseModel): ...

class Other(Inner): ...

class Value(BaseModel):
    inner: Annotated[Inner, AfterValidator(lambda _: Other())]
"""
    with pytest.raises(Problem, match="would arrive as a Inner"):
        over_http(taking(release, classes), {"inner": {}})


def test_a_python_client_cannot_lose_what_a_validator_has_set(release):
    module = taking(release, ORDER)
    account = Folded(module.app).at(module.Account, "a")
    account.take(module.Value(lines=[]))
    with pytest.raises(TypeError, match="private attributes are not sent"):
        account.take(module.Value(lines=[], label="private"))


PAYING = """
class Cash(BaseModel):
    cents: int = 0

class Voucher(BaseModel):
    cents: int = 0
    code: str = ""

@attrs.define
class Tip:
    cents: int = attrs.field(converter=abs)

class Value(BaseModel):
    model_config = ConfigDict(arbitrary_types_allowed=True, {config})
    held: {hint}
"""
OSLO = datetime(2026, 12, 24, 18, tzinfo=timezone(timedelta(hours=1)))


@pytest.mark.parametrize("config", ["", "strict=True"])
@pytest.mark.parametrize(
    ("hint", "text", "expected"),
    [
        ("Cash | Voucher", '{"$type": "Voucher"}', "Voucher(cents=0, code='')"),
        ("bytes", '"//4="', repr(b"\xff\xfe")),
        ("Decimal", "0.12345678901234567890120", repr(Decimal("0.12345678901234567890120"))),
        ("tuple[int, int]", '["0x10", 1.0]', "(16, 1)"),
        ("datetime", '"2026-12-24T18:00:00[Europe/Oslo]"', repr(OSLO)),
        ("dict[tuple[int, int], set[date]]", "[[[1, 2], []]]", "{(1, 2): set()}"),
        ("dict[Literal[1, 2], timedelta]", '{"1": "PT0S"}', "{1: datetime.timedelta(0)}"),
        ("Tip", '{"cents": -1}', "Tip(cents=1)"),
    ],
)
def test_the_forms_of_leftfold_are_read(release, config, hint, text, expected):
    module = taking(release, PAYING.format(hint=hint, config=config))
    assert repr(over_http(module, f'{{"held": {text}}}').held) == expected


def test_an_argument_may_be_a_union_of_models(release):
    module = taking(release, PAYING.format(hint="int", config=""), "list[Cash | Voucher | None]")
    received = over_http(module, [{"code": "a"}, {"$type": "Voucher"}, {}, None])
    assert received == [module.Voucher(code="a"), module.Voucher(), module.Cash(), None]
    with pytest.raises(Problem, match=r"no field `\$type`"):
        over_http(module, [{"$type": "Value"}])


GUARDED = """
@dataclass
class Tip:
    cents: int
    paid: bool = field(default=False, init=False)

    def __init__(self, cents):
        if cents < 0:
            raise Rejected("negative")
        self.cents, self.paid = cents, False

@pydantic.dataclasses.dataclass
class Seat:
    taken: bool = field(default=False, init=False)

class Value(BaseModel):
    tip: Tip
    seat: Seat
    role: str = Field("guest", init=False)
    data: bytes = b""
    first: Annotated[str, Was("old")] = Field("", validation_alias=AliasPath("names", 0))

    def __init__(self, **data):
        super().__init__(**data)
        self.tip.cents += 1
"""


@pytest.mark.parametrize("send", [over_http, from_page])
def test_a_request_sets_only_what_the_constructors_take(release, send):
    module = taking(release, GUARDED)
    body = {"tip": {"cents": 1, "paid": True}, "seat": {"taken": True}, "role": "admin"}
    value = send(module, body | {"data": "aGk=", "old": "ann"})
    assert (value.tip.cents, value.tip.paid, value.seat.taken) == (2, False, False)
    assert (value.role, value.data, value.first) == ("guest", b"hi", "ann")
    assert send(module, body | {"names": ["bob"]}).first == "bob"
    with pytest.raises(Exception, match="negative"):
        send(module, body | {"tip": {"cents": -1}})
    with pytest.raises(Exception, match="no field `tips`"):
        send(module, body | {"tips": 1})


def test_http_reads_aliases_where_a_page_reads_names(release):
    classes = (
        "class Value(BaseModel):\n    a: int = Field(alias='b')\n    b: int = Field(alias='a')"
    )
    module = taking(release, classes)
    assert over_http(module, {"a": 1, "b": 2}).a == 2
    assert from_page(module, {"a": 1, "b": 2}).a == 1


def test_a_default_of_none_needs_its_type(release):
    with pytest.raises(DefinitionError, match=r"`note` in Value is None.*Add `\| None`"):
        taking(release, "class Value(BaseModel):\n    note: str = None")


BILL = """
class Value(BaseModel):
    net_cents: int = Field(serialization_alias="netCents")

    @computed_field(alias="grossCents")
    @property
    def gross_cents(self) -> int:
        return 2 * self.net_cents

class Costed(Value):
    @computed_field
    @property
    def margin(self) -> int:
        return 7
"""


def test_a_reply_shows_the_computed_fields_of_its_declared_class(release):
    result = "{'a': [Costed(net_cents=value.net_cents)]}"
    module = taking(release, BILL, reply="dict[str, list[Value]]", result=result)
    fold, exposure = Folded(module.app), Exposure(module.app)
    reply = fold.at(module.Account, "a").take(module.Value(net_cents=2))
    assert reply["a"][0].gross_cents == 4

    ((box, id),) = route_of(module).replies.items()
    shown = json.loads(exposure.json_of(id, 0, encode(box(reply))))
    assert shown == {"a": [{"netCents": 2, "grossCents": 4}]}
    document = json.loads(encode_json(openapi(exposure, WebConfig(app="a:app"))))
    schema = document["paths"]["/ask/Account/{key}/take"]["post"]["responses"]["200"]
    validator = jsonschema.Draft202012Validator(
        document | schema["content"]["application/json"]["schema"]
    )
    assert validator.is_valid(shown) and not validator.is_valid({"a": [{"netCents": 2}]})

    (for_page,) = decode_any(exposure.current(id, 0, encode(box(reply))))["value"]["a"]
    assert for_page == {"net_cents": 2, "gross_cents": 4}
    assert web_schema(module.app)["classes"]["Value"][-1] == ["gross_cents", "int", True]
    assert from_page(module, for_page | {"gross_cents": 9}).gross_cents == 4


@pytest.mark.parametrize("send", [over_http, imported])
@pytest.mark.parametrize(
    ("hint", "text", "expected"),
    [
        ("datetime", "2026-01-01T10:00", "2026-01-01T10:00:00"),
        ("datetime", "2026-01-01T10:00+01:00", "2026-01-01T10:00:00+01:00"),
        ("datetime", "2026-12-31T23:59:59.9999999Z", "2026-12-31T23:59:59.999999+00:00"),
        ("time", "10:00", "10:00:00"),
        ("time", "23:59:59.999999999", "23:59:59.999999"),
    ],
)
def test_a_time_may_lack_seconds_and_is_never_rounded_up(release, send, hint, text, expected):
    module = taking(release, "from datetime import time", hint)
    assert send(module, json.dumps(text) if send is over_http else text).isoformat() == expected


def test_a_replica_leaves_the_validators_of_a_call_to_the_tool(release):
    module = taking(release, ORDER, hint="Line")
    words = ["Account", "a", "take", '{"euros": -1}']
    prepared = Folded(module.app).ask_system(PrepareCall(words, builds_models=True))
    assert (prepared.unbuilt_arguments, prepared.command.body) == (words[3:], b"")
