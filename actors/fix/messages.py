"""Declares FIX messages as classes, and writes their instances as text.

A class declares the tags that the app cares about, and reading skips only those that the class says
it ignores. Writing follows the order of the class, with header fields first. The instances are
ordinary `@state` objects, so actors can store them and pass them on.
"""

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from types import EllipsisType, NoneType, UnionType
from typing import (
    Annotated,
    Any,
    NamedTuple,
    TypeVar,
    Union,
    dataclass_transform,
    get_args,
    get_origin,
    get_type_hints,
)

import attrs

from leftfold import DefinitionError, state
from leftfold.actors import _native

from .values import FORMATS, MICROSECONDS, SOH, Format, format_of

C = TypeVar("C", bound=type)
Fields = Sequence[tuple[int, str]]

ADMINISTRATIVE = frozenset("012345A")
"""The MsgTypes of the session layer: Heartbeat, TestRequest, ResendRequest, Reject, SequenceReset,
Logout and Logon."""
SESSION_TAGS = frozenset((8, 9, 10, 34, 35, 43, 49, 52, 56, 122))
"""The tags that the session writes itself, such as BeginString (8) and MsgSeqNum (34)."""
READABLE_TAGS = frozenset((43, 52, 122))
"""The session's tags that a class may declare, to read them."""
# Signature and SignatureLength; then Password and NewPassword.
TRAILER_TAGS = frozenset((89, 93))
PASSWORD_TAGS = frozenset((554, 925))
HEADER_TAGS = (SESSION_TAGS - {10}) | {
    *(50, 57, 90, 91, 97, 115, 116, 128, 129, 142, 143, 144, 145, 212, 213, 347, 369),
    *(627, 628, 629, 630),
}
REFERENCE_TAGS = (11, 262, 131, 117)
"""The ids by which a BusinessMessageReject names a message: of an order, a subscription, a request
for a quote, and a quote."""
SUPPORTED = "str, int, bool, Decimal, datetime, date, bytes, an Enum or a Literal"

_write_body = getattr(_native, "write_fix_body", None)
"""The writer in C. It is None in leftfold 0.9 and earlier, whose replicas may load this file from
the log while a cluster is being upgraded."""


class Tagged(NamedTuple):
    """One field of a class. C takes the items by position (fix_layout.h)."""

    name: str
    tag: int
    is_required: bool
    format: Format
    """The format of the field's values, or for a repeating group, the format of its count."""
    length_tag: int | None
    """For a `bytes` field, the tag of the field that has its length."""
    group: Layout | None
    """For a repeating group, the layout of its entries."""


@attrs.frozen(eq=False)
class Layout:
    """The description of how the instances of one class are written and read."""

    cls: type
    type: str
    """MsgType; empty for a group."""
    is_resent: bool
    """Whether a message is kept, so that it can be resent."""
    tagged: dict[int, Tagged]
    """The fields by tag, in the order in which they are written."""
    tags: frozenset[int]
    """All tags of the class, including those of lengths and those within groups."""
    written: tuple[Tagged, ...]
    """The fields that are sent, which leaves out READABLE_TAGS."""
    allowed: frozenset[int] | None
    """The tags that a received message may have; None for any."""
    declares_ignores: bool
    """Whether the class has given the option `ignores`."""

    @property
    def first_tag(self) -> int:
        """The tag that begins each entry of a group."""
        first = next(iter(self.tagged.values()))
        return first.length_tag or first.tag

    def write(self, instance: object) -> str:
        """Write an instance's fields, each ended by SOH. Raises ValueError for a value that FIX
        cannot carry."""
        if _write_body and (written := _write_body(self, instance)):
            return written
        if type(instance) is not self.cls:
            raise ValueError(f"expected {self.cls.__qualname__}, got {type(instance).__qualname__}")
        written = ""
        for name, tag, is_required, (_, write), length_tag, group in self.written:
            value = getattr(instance, name)
            try:
                if value is None:
                    text = ""
                elif group is None:
                    text = write(value)
                else:
                    entries = "".join(map(group.write, value))
                    # Leave out the last SOH, which is added again below.
                    text = f"{len(value)}{SOH}{entries}"[:-1] if value or is_required else ""
                if text and length_tag:
                    written += f"{length_tag}={len(text)}{SOH}"
                if text:
                    written += f"{tag}={text}{SOH}"
                elif is_required:
                    raise ValueError("it needs a value")
            except (TypeError, ValueError) as error:
                raise ValueError(f"{self.cls.__qualname__}.{name}: {error}") from None
        return written

    def reference(self, instance: object) -> str:
        """Return the id that the sender has given a message, or "" if it has none."""
        tagged = (self.tagged[tag] for tag in REFERENCE_TAGS if tag in self.tagged)
        values = (getattr(instance, each.name) for each in tagged)
        return next((str(value) for value in values if isinstance(value, str | int)), "")

    def data_tags(self) -> dict[int, int]:
        """Map the tag of each length field to the tag of the data that it measures."""
        found: dict[int, int] = {}
        for each in self.tagged.values():
            found |= each.group.data_tags() if each.group else {}
            found |= {each.length_tag: each.tag} if each.length_tag else {}
        return found


def layout_of(cls: type) -> Layout:
    """Return the layout of a FIX message class. Raises DefinitionError for any other class."""
    layout: Layout | None = getattr(cls, "__fix__", None)
    if layout is None or layout.cls is not cls or not layout.type:
        raise DefinitionError(f'{cls!r} is not a FIX message: decorate it with @fix.message("...")')
    return layout


def header_fields(body: str) -> dict[int, str]:
    """Parse the header fields with which a written message begins."""
    found: dict[int, str] = {}
    for part in body.split(SOH, len(HEADER_TAGS)):
        name, _, value = part.partition("=")
        if not (name.isdecimal() and len(name) <= 3 and int(name) in HEADER_TAGS):
            break
        found[int(name)] = value
    return found


def tag(
    number: int,
    *,
    default: Any = attrs.NOTHING,
    length: int | None = None,
    microseconds: bool = False,
) -> Any:
    """Set the FIX tag of a field in a message or group. Without a default, the field is required.

        @fix.message("B")
        class News:
            headline: str = fix.tag(148)
            urgency: Literal["0", "1", "2"] = fix.tag(61, default="0")
            raw: bytes | None = fix.tag(96, length=95, default=None)

    `length` is the tag that carries the length of a `bytes` field. A field that is None, or empty,
    is not sent. A `datetime` is sent with millisecond precision, unless `microseconds` is set.
    SendingTime (52), OrigSendingTime (122) and PossDupFlag (43) are read-only: the session sets
    them when sending.
    """
    return attrs.field(
        default=default, kw_only=True, metadata={"fix": (number, length, microseconds)}
    )


@dataclass_transform(kw_only_default=True, field_specifiers=(tag,))
def message(
    type: str, /, *, resend: bool = True, ignores: Iterable[int] | EllipsisType | None = ...
) -> Callable[[C], C]:
    """Declare a FIX application message with this MsgType.

        @fix.message("D", ignores=[21, 60])
        class NewOrder:
            client_id: str = fix.tag(11)
            price: Decimal | None = fix.tag(44, default=None)

    Fields may be `str`, `int`, `bool`, `Decimal`, `datetime`, `date`, `bytes`, an `Enum`, a
    `Literal`, or a list of `@fix.group` entries. `resend=False` is for messages that go stale, such
    as quotes: they are dropped while the member is disconnected, and a resend skips them.

    A class that a session receives needs `ignores`: the undeclared tags to skip, besides those of
    the header. Any other causes a Reject, so that no order runs without its stop price or its time
    in force. `ignores=None` skips every undeclared tag.
    """
    if not (isinstance(type, str) and type.isascii() and type.isalnum()):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise DefinitionError('@fix.message takes the MsgType, as in @fix.message("D")')
    if type in ADMINISTRATIVE:
        raise DefinitionError(f"MsgType {type} is administrative: the session handles it itself")
    ignored = ignores if ignores is None or ignores is ... else tuple(ignores)
    if isinstance(ignored, tuple) and not all(each.__class__ is int for each in ignored):
        raise DefinitionError("`ignores` takes tags, as in ignores=[21, 60]")
    return lambda cls: _declare(cls, type, resend, ignored)


@dataclass_transform(kw_only_default=True, field_specifiers=(tag,))
def group(cls: C, /) -> C:
    """Declare the entry class of a repeating group. Each entry starts with the class's first field.

        @fix.group
        class Instrument:
            symbol: str = fix.tag(55)

        @fix.message("R")
        class QuoteRequest:
            instruments: list[Instrument] = fix.tag(146)

    The list's tag, here 146, is the group's count field.
    """
    return _declare(cls, "", False, None)


def _declare(
    written: C, type: str, is_resent: bool, ignored: tuple[int, ...] | EllipsisType | None
) -> C:
    """Make a class a `@state` class with a layout. `type` is empty for a group, and `ignored` is
    `...` if the option was not given."""
    cls: Any = state(written)
    try:
        hints = get_type_hints(cls)
    except NameError as error:
        raise DefinitionError(f"{cls.__qualname__}: {error}; define it above this class") from None
    tagged = [_member(cls, field, hints[field.name]) for field in attrs.fields(cls)]
    if not type and not (tagged and tagged[0].is_required):
        raise DefinitionError(
            f"{cls.__qualname__}: the first field of a group begins each entry, so it has no default"
        )
    tags: list[int] = []
    for each in tagged:
        inner = each.group.tags if each.group else ()
        tags += filter(None, (each.tag, each.length_tag, *inner))
    if repeated := sorted(tag for tag in tags if tags.count(tag) > 1):
        raise DefinitionError(f"{cls.__qualname__} has tag {repeated[0]} twice, groups included")
    if type:
        tagged.sort(key=lambda each: each.tag not in HEADER_TAGS)
    by_tag = {each.tag: each for each in tagged}
    sent = tuple(each for each in tagged if each.tag not in READABLE_TAGS)
    allowed = HEADER_TAGS | TRAILER_TAGS | {*tags, *ignored} if isinstance(ignored, tuple) else None
    is_declared = ignored is not ...
    cls.__fix__ = Layout(cls, type, is_resent, by_tag, frozenset(tags), sent, allowed, is_declared)
    return cls


def _member(cls: type, field: attrs.Attribute[Any], hint: Any) -> Tagged:
    """Describe one field of a class, or raise DefinitionError if FIX cannot carry it."""
    where = f"{cls.__qualname__}.{field.name}"
    if "fix" not in field.metadata:
        raise DefinitionError(f"{where} has no tag: write `= fix.tag(NUMBER)`")
    number, length, microseconds = field.metadata["fix"]
    if not all(type(each) is int and each > 0 for each in (number, length or 1)):
        raise DefinitionError(f"{where}: a tag is a positive integer")
    if number in SESSION_TAGS - READABLE_TAGS:
        raise DefinitionError(f"{where}: tag {number} belongs to the session; leave it out")
    if number in PASSWORD_TAGS:
        raise DefinitionError(f"{where}: tag {number} is a password, which must not reach the log")
    hint, is_required = _value_type(hint), field.default is attrs.NOTHING
    if (hint is bytes) != (length is not None):
        raise DefinitionError(f"{where}: bytes, and only bytes, need `length=`, the length's tag")
    if microseconds and hint is not datetime:
        raise DefinitionError(f"{where}: `microseconds` is for a datetime")
    if get_origin(hint) is list:
        entry: Layout | None = getattr(_value_type(get_args(hint)[0]), "__fix__", None)
        if entry is None or entry.type:
            raise DefinitionError(f"{where}: the entries of a list are a @fix.group class")
        return Tagged(field.name, number, is_required, FORMATS[int], None, entry)
    if (format := MICROSECONDS if microseconds else format_of(hint)) is None:
        advice = "Decimal, which is exact" if hint is float else SUPPORTED
        raise DefinitionError(f"{where}: FIX cannot carry this type; use {advice}")
    return Tagged(field.name, number, is_required, format, length, None)


def _value_type(hint: Any) -> Any:
    """Return the type without None, aliases and annotations."""
    if type(hint).__name__ == "TypeAliasType":
        return _value_type(hint.__value__)
    parts = [part for part in get_args(hint) if part is not NoneType]
    if get_origin(hint) is Annotated or (
        get_origin(hint) in (Union, UnionType) and len(parts) == 1
    ):
        return _value_type(parts[0])
    return hint
