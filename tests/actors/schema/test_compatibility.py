"""Checks every rule of `compare()` against what msgspec does with real bytes, and each of its
messages once."""

import enum
import sys
from collections.abc import Iterator
from random import Random
from types import ModuleType
from typing import Any

import attrs
import msgspec
import pytest
from campaign_length import seeds
from samples.random_schemas import attributes, changed_fields, edges, fields

from leftfold.actors import App, Command, Context, actor, handler, message
from leftfold.actors.schema.compatibility import compare, decode_schema, kept
from leftfold.actors.schema.routes import encode_body

PAIRS = 150
SEEDS = 8


@message(id=9)
class Done:
    pass


def app_of(specs: tuple[Any, ...]) -> tuple[App, type]:
    """An App whose message 1 has these fields."""
    cls = message(id=1)(attributes(specs, "Deposit", Command))

    class Account:
        def deposit(self, command: Any, context: Context) -> None: ...

    Account.deposit.__annotations__["command"] = cls
    Account.deposit = handler(Account.deposit)  # type: ignore[method-assign]
    return App(actors=[actor(id=1, key=str)(Account)]), cls


def sample_values(cls: Any, specs: tuple[Any, ...]) -> Iterator[dict[str, Any]]:
    """Field values for the class, including a set that omits the fields with defaults."""
    columns = {name: edges(cls.__annotations__[name], type_) for name, type_, _ in specs}
    for n in range(max(map(len, columns.values()))):
        value = {name: column[min(n, len(column) - 1)] for name, column in columns.items()}
        yield value
        if n == 0:
            yield {name: value[name] for name, _, has_default in specs if not has_default}


def preserved(old: Any, new: Any, strictly: bool) -> bool:
    """Whether `new` equals `old`. If `strictly`, the types must match too."""
    if attrs.has(type(old)):
        old = attrs.asdict(old, recurse=False)
    if isinstance(old, dict) and attrs.has(type(new)):
        names = {field.name for field in attrs.fields(type(new))}
        lost = strictly and not names.issuperset(old)
        return not lost and all(
            preserved(item, getattr(new, name), strictly)
            for name, item in old.items()
            if name in names
        )
    if isinstance(old, enum.Enum) and isinstance(new, enum.Enum):
        is_other = old.name != new.name and old.name in type(new).__members__
        return old.value == new.value and not is_other
    if isinstance(old, list | tuple) and type(old) is type(new):
        return len(old) == len(new) and all(
            preserved(item, other, strictly) for item, other in zip(old, new, strict=True)
        )
    if isinstance(old, dict) and isinstance(new, dict):
        return preserved(list(old), list(new), strictly) and preserved(
            list(old.values()), list(new.values()), strictly
        )
    if isinstance(old, bool) is not isinstance(new, bool):
        return False
    return bool(old == new) and (type(old) is type(new) or not strictly)


def decodes_unchanged(cls: type, value: dict[str, Any], strictly: bool) -> bool:
    """Whether the class decodes these fields unchanged."""
    try:
        decoded = msgspec.msgpack.decode(encode_body(value), type=cls)
    except msgspec.ValidationError:
        return False
    names = {field.name for field in attrs.fields(cls)}
    return all(
        preserved(item, getattr(decoded, n), strictly) for n, item in value.items() if n in names
    )


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(1, SEEDS))
def test_compare_agrees_with_decoding_on_random_changes(seed: int) -> None:
    rng = Random(seed)
    counts = {True: 0, False: 0}
    for number in range(PAIRS):
        old = fields(rng)
        new = changed_fields(rng, old)
        try:
            (before, cls), (after, other) = app_of(old), app_of(new)
        except TypeError:
            continue  # A union that msgspec cannot tell apart.
        findings = [
            finding for finding in compare(before.schema(), after.schema()) if finding.breaks
        ]
        values = list(sample_values(cls, old))
        details = f"seed {seed}, pair {number}: {old} -> {new}: {findings}"
        assert all(decodes_unchanged(cls, value, False) for value in values), (
            f"not of the type: {details}"
        )
        counts[bool(findings)] += 1
        if findings:
            assert any(not decodes_unchanged(other, value, True) for value in values), details
        else:
            for value in values:
                assert decodes_unchanged(other, value, False), f"{value} {details}"
    assert min(counts.values()) > PAIRS // 10


# Each rule once, with its message

OLD = """
import enum
from typing import Annotated, Literal
import attrs
from msgspec import Meta
from leftfold.actors import *

class Side(enum.Enum):
    BUY = "buy"
    SELL = "sell"

@attrs.define
class Hold:
    cents: int
    note: str = ""

@message(id=1)
class Deposit(Command["Balance"]):
    cents: int
    side: Side = Side.BUY

@message(id=2)
class Balance:
    cents: int

@message(id=3)
class BalanceOf(Command[Balance]):
    pass

@message(id=4)
class Expire:
    hold: int

@message(id=5)
class Moved:
    cents: int

@message(id=6)
class Close(Command["Balance | None"]):
    pass

@actor(id=1, key=str, emits=(Moved,))
class Account:
    cents: int = 0
    holds: dict[int, Hold] = attrs.field(factory=dict)

    @handler
    def deposit(self, command: Deposit, context: Context) -> Balance: ...
    @handler
    def close(self, command: Close, context: Context) -> "Balance | None": ...
    @query
    def balance(self, query: BalanceOf) -> Balance: ...
    @on_timer
    def expire(self, timer: Expire, context: Context) -> None: ...

@message(id=7)
class Ping(Command[None]):
    pass

@actor(id=2, key=int)
class Gate:
    open: bool = False

    @handler
    def ping(self, command: Ping, context: Context) -> None: ...

app = App(actors=[Account, Gate], name="bank")
"""

UPCAST = """
    @upcast(from_version=0)
    @staticmethod
    def lift(fields: Fields) -> Fields:
        return fields
"""

DEPOSIT = '@message(id=1)\nclass Deposit(Command["Balance"]):\n    cents: int'
RAISE = "raise the version to 1 and add an @upcast(from_version=0)."
GATE = OLD[OLD.index("@message(id=7)") : OLD.index("app = App")]
EXPIRE = OLD[OLD.index("    @on_timer") : OLD.index("@message(id=7)")]
CLOSE = "    @handler\n    def close(self, command: Close, context: Context)"

# Each case: the replacements, whether the change is breaking, and the start of its message.
CHANGES = {
    "nothing": ([], None, ""),
    "new message and actor": (
        [
            ("[Account, Gate]", "[Account, Gate, New]"),
            (
                "app = App",
                GATE.replace("id=7", "id=8")
                .replace("Ping", "New_")
                .replace("id=2", "id=3")
                .replace("Gate", "New")
                + "app = App",
            ),
        ],
        None,
        "",
    ),
    "field with default": (
        [("class Balance:", "class Balance:\n    at: int = attrs.field(default=0, kw_only=True)")],
        None,
        "",
    ),
    "field without default": (
        [(DEPOSIT, DEPOSIT + "\n    account: str")],
        True,
        "Deposit (message 1): Deposit.account is new and has no default, so older data cannot be read; "
        "give it a default, or " + RAISE,
    ),
    "field gone": (
        [("    side: Side = Side.BUY\n", "")],
        False,
        "Deposit (message 1): Deposit.side is gone, and its values are dropped; if it "
        "was renamed or is still wanted, " + RAISE,
    ),
    "field renamed": (
        [("side: Side = Side.BUY", "direction: Side = Side.BUY")],
        True,
        "Deposit (message 1): Deposit.side is gone, and the new field direction has the same type, "
        'which looks like a rename; to keep the values, annotate direction with Was("side"); to drop them, '
        + RAISE,
    ),
    "field replaced by one of another type": (
        [("side: Side = Side.BUY", "note: str | None = None")],
        False,
        "Deposit (message 1): Deposit.side is gone, and its values are dropped",
    ),
    "nested field renamed": (
        [('note: str = ""', 'text: str = ""')],
        True,
        "Account (actor 1): Account.holds: Hold.note is gone, and the new field text",
    ),
    "field type": (
        [(DEPOSIT, DEPOSIT.replace("int", "str"))],
        True,
        "Deposit (message 1): Deposit.cents was int and is now str; " + RAISE,
    ),
    "nested state type": (
        [("    cents: int\n    note", "    cents: float\n    note")],
        True,
        "Account (actor 1): Account.holds: Hold.cents was int and is now float; " + RAISE,
    ),
    "state": (
        [("    cents: int = 0\n", "    cents: str = ''\n")],
        True,
        "Account (actor 1): Account.cents was int and is now str; " + RAISE,
    ),
    "lost default": (
        [('note: str = ""', "note: str")],
        True,
        "Account (actor 1): Account.holds: Hold.note has lost its default",
    ),
    "validator": (
        [
            (
                'note: str = ""',
                "note: str = attrs.field(default='', validator=attrs.validators.max_len(3))",
            )
        ],
        False,
        (
            "Account (actor 1): Account.holds: Hold.note has a validator now, which may refuse old "
            "values."
        ),
    ),
    "hook": (
        [('note: str = ""', "note: str = ''\n    def __attrs_post_init__(self): ...")],
        False,
        "Account (actor 1): Account.holds: Hold has a new initialization hook (__attrs_post_init__)",
    ),
    "enum value gone": (
        [('    SELL = "sell"\n', "")],
        True,
        "Deposit (message 1): Deposit.side: Side.SELL ('sell') is gone; keep it, or " + RAISE,
    ),
    "enum values swapped": (
        [('BUY = "buy"', 'BUY = "x"'), ('SELL = "sell"', 'SELL = "buy"'), ('"x"', '"sell"')],
        True,
        "Deposit (message 1): Deposit.side: Side.BUY was 'buy' and is now 'sell', so a stored 'buy'",
    ),
    "enum value added": (
        [('    SELL = "sell"\n', '    SELL = "sell"\n    BOTH = "both"\n')],
        None,
        "",
    ),
    "command gone": (
        [(CLOSE + ' -> "Balance | None": ...\n', "")],
        True,
        (
            "Close (message 6) is gone, but it may be in the log, and clients may still send it; keep the class "
            "and its handler, which may raise Rejected."
        ),
    ),
    "query gone": (
        [("    @query\n    def balance(self, query: BalanceOf) -> Balance: ...\n", "")],
        False,
        "BalanceOf (message 3) is gone, so old clients that send this query are refused.",
    ),
    "timer gone": (
        [(EXPIRE, "\n")],
        True,
        "Expire (message 4) is gone, but timers may still be set for it; keep the class",
    ),
    "event gone": (
        [(", emits=(Moved,)", "")],
        False,
        "Moved (message 5) is gone, but stored replies and events may still contain it.",
    ),
    "actor gone": (
        [("[Account, Gate]", "[Account]")],
        True,
        "Gate (actor 2) is gone, but its actors may still be stored; keep the class",
    ),
    "key type": (
        [("id=2, key=int", "id=2, key=str")],
        True,
        (
            "Gate (actor 2): its keys were int and are now str; keep this class, and add another one "
            "for the new keys."
        ),
    ),
    "id of another class": (
        [
            ("class Balance:\n    cents: int", "class Total:\n    sum: int"),
            ("Balance", "Total"),
            ("TotalOf", "BalanceOf"),
        ],
        True,
        (
            "Balance (message 2): its id now belongs to Total; give Total an id that was never used, and "
            "keep Balance."
        ),
    ),
    "renamed": (
        [("Balance", "Total"), ("TotalOf", "BalanceOf")],
        False,
        "Balance (message 2) is now called Total, which affects no stored data.",
    ),
    "moved to another actor": (
        [
            (CLOSE + ' -> "Balance | None": ...\n', ""),
            (
                "    open: bool = False\n",
                "    open: bool = False\n" + CLOSE + ' -> "Balance | None": ...\n',
            ),
        ],
        True,
        "Close (message 6) went to Account.close (actor 1) and now goes to Gate.close (actor 2)",
    ),
    "query to handler": (
        [
            (
                "    @query\n    def balance(self, query: BalanceOf)",
                "    @handler\n    def balance(self, query: BalanceOf, context: Context)",
            )
        ],
        True,
        "BalanceOf (message 3) went to a @query method and now goes to a @handler method; give",
    ),
    "internal": (
        [(CLOSE, CLOSE.replace("@handler", "@handler(internal=True)"))],
        True,
        "Close (message 6) is now internal, but the log may have it from clients;",
    ),
    "reply gone": (
        [('Command["Balance | None"]', "Command[None]")],
        False,
        "Close (message 6) no longer declares the reply Balance, but stored replies may be of that type.",
    ),
    "reply added": (
        [('class Deposit(Command["Balance"])', 'class Deposit(Command["Balance | None"])')],
        False,
        "Deposit (message 1) may be answered with None, which old clients do not expect.",
    ),
    "version raised": (
        [
            (DEPOSIT, DEPOSIT.replace("id=1", "id=1, version=1").replace("int", "str")),
            ("    side: Side = Side.BUY\n", "    side: Side = Side.BUY\n" + UPCAST),
        ],
        None,
        "",
    ),
    "version raised without an upcaster": (
        [("@message(id=1)", "@message(id=1, version=1, oldest=1)")],
        True,
        (
            "Deposit (message 1) is stored in version 0, but the oldest that the new code reads is 1; keep the "
            "upcasters from version 0 on."
        ),
    ),
}


def schema_from(source: str) -> dict[str, Any]:
    """The schema of the App defined by a module with this source."""
    module = ModuleType("sample")
    sys.modules["sample"] = module
    try:
        exec(source, vars(module))  # noqa: S102
        app: App = module.app
        assert decode_schema(app.schema_json()) == app.schema()
        return app.schema()
    finally:
        del sys.modules["sample"]


@pytest.mark.parametrize("change", CHANGES)
def test_each_change_has_its_message(change: str) -> None:
    replacements, breaks, expected = CHANGES[change]
    source = OLD
    for old, new in replacements:
        assert old in source
        source = source.replace(old, new)
    before, after = schema_from(OLD), schema_from(source)
    findings = compare(before, after)

    if breaks is None:
        assert findings == []
        return
    assert any(finding.sentence.startswith(expected) for finding in findings), [
        finding.sentence for finding in findings
    ]
    assert any(finding.breaks for finding in findings) is breaks
    assert compare(after, after) == [] == compare(before, before)


def test_a_version_cannot_decrease() -> None:
    raised = OLD.replace("@message(id=2)", "@message(id=2, version=3, oldest=3)")
    (finding,) = compare(schema_from(raised), schema_from(OLD))

    assert finding.breaks and finding.sentence == (
        "Balance (message 2): its version was 3 and is now 0; a version cannot go down, so run the newer code."
    )


def test_a_retired_id_stays_retired() -> None:
    before = schema_from(OLD)
    without = schema_from(OLD.replace("emits=(Moved,)", "emits=()"))
    file = kept(before, without)
    assert file["retired"] == {"messages": {"5": "Moved"}, "actors": {}}
    again = schema_from(OLD.replace("Moved", "Shifted"))
    (finding,) = compare(file, again)

    assert finding.breaks and finding.sentence.startswith(
        "Shifted (message 5): this id belonged to the removed class Moved"
    )
    assert compare(file, before) == []
    assert kept(file, before) == before and kept(None, before) == before
    assert kept(file, without)["retired"] == file["retired"]


def test_the_schema_does_not_depend_on_class_order() -> None:
    other = schema_from(OLD.replace("[Account, Gate]", "[Gate, Account]"))

    assert schema_from(OLD) == other


@pytest.mark.parametrize("data", [b"", b"{}", b"[]", b'{"messages": 1}', b"\xff"])
def test_an_invalid_schema_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError):
        decode_schema(data)


def test_a_schema_of_a_later_format_is_refused() -> None:
    later = msgspec.json.encode(schema_from(OLD) | {"format": 2})
    with pytest.raises(ValueError, match="later release of leftfold"):
        decode_schema(later)


def test_a_recursive_class_is_compared_once() -> None:
    source = OLD.replace('note: str = ""', 'note: str = ""\n    next: "Hold | None" = None')
    changed = source.replace('note: str = ""', "note: int = 0")
    findings = compare(schema_from(source), schema_from(changed))

    assert [finding.sentence.partition(";")[0] for finding in findings] == [
        "Account (actor 1): Account.holds: Hold.note was str and is now int"
    ]


@pytest.mark.parametrize(
    ("old", "new", "breaks"),
    [
        ("int", "float", True),
        ("Annotated[int, Meta(ge=0, le=2**53)]", "float", False),
        ("Annotated[int, Meta(ge=0, le=2**53 + 1)]", "float", True),
        ("Annotated[int, Meta(gt=0)]", "Annotated[int, Meta(ge=1)]", False),
        ("Annotated[float, Meta(ge=0)]", "Annotated[float, Meta(gt=0)]", True),
        ("Annotated[float, Meta(gt=0)]", "Annotated[float, Meta(ge=0)]", False),
        ("tuple[int, int]", "Annotated[tuple[int, ...], Meta(max_length=1)]", True),
        ("tuple[int, int]", "Annotated[tuple[int, ...], Meta(max_length=2)]", False),
        ("int", "int | None", False),
        ("int | None", "int", True),
        ("tuple[int, int]", "tuple[int, ...]", False),
        ("tuple[int, ...]", "tuple[int, int]", True),
        ("list[int]", "tuple[int, ...]", True),
        ("Literal['a', 'b']", "Literal['a', 'b', 'c']", False),
        ("Literal['a', 'b']", "str", False),
        ("str", "Literal['a', 'b']", True),
        ("str", "bytes", True),
        ("dict[int, str]", "dict[str, str]", True),
    ],
)
def test_which_type_changes_are_breaking(old: str, new: str, breaks: bool) -> None:
    before = schema_from(OLD.replace("    hold: int", f"    hold: {old}"))
    after = schema_from(OLD.replace("    hold: int", f"    hold: {new}"))

    assert any(finding.breaks for finding in compare(before, after)) is breaks
