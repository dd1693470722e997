"""The general msgpack encoder and decoder for messages and state: `encode` and `decoder`. They wrap
msgspec, and add the values that it lacks. The file is named after the first of these:

- An integer of more than 64 bits is an extension of type 1: the number in two's complement,
  little-endian, in as few bytes as it needs. Older cluster versions do not support such integers
  (rules.py): `encode_64_bits` raises OverflowError there, and a message with one is refused.
- A Table is written as the dict with the same items, and made from one.
- A set is written in sorted order (set_order.py).
- A record in a union of classes is written with a *tag*, which names its class (unions.py).
- A *local* datetime, which is neither naive nor in UTC, keeps its zone or its offset. Its *form* is
  the encoding that is chosen for it (datetimes.py). A client's request uses a *marked timestamp*:
  an ordinary timestamp that also carries the offset, and has an unusual header to show that.
- A renamed field of a message is written under its oldest name (former_names.py).

A value takes one of three routes to its bytes:

    `_encode_with_msgspec`   the usual route, which is fast, but raises OverflowError for a large
                             integer, and writes a local datetime as UTC
    `_encode_in_python`      the slow route for those two cases, which ends in `_write`
    `encoded_in_c`           a shortcut for messages with `Any`, pydantic models or local
                             datetimes, which may decline (extended_codec.py)

`encode` chooses among them. `encode_zoneless`, `encode_sorted`, `encode_only_fields` and `encoder`
are its variants for particular callers. The second half of the file decodes, from `decoder` on, and
`_write` comes last.

*Plain* values are what decoding without types gives: dicts, lists and scalars. `RUNNING_ENTRY` has
the rules of the log entry that is being applied, since a replay must write the same bytes as the
original run. Each flag in `RUNNING_ENTRY.rules` is true under the newest cluster version, and false
only under the versions from before that behavior (protocol/rules.py).
"""

from collections import deque
from collections.abc import Callable
from datetime import date, datetime
from functools import lru_cache, partial
from struct import pack
from typing import Any, ClassVar, TypeVar, cast
from zoneinfo import ZoneInfo

import msgspec

from .. import _native
from ..protocol.entry_rules import RUNNING_ENTRY
from ..table import Table, dict_hint
from . import datetimes
from .containers import is_collection, is_encoded_deque
from .declared_types import may_hold_datetimes
from .extended_codec import FormOf, decoding_in_c, encoded_in_c, encoding_in_c
from .extensions import BY_CODE, Typed, encodable, restored
from .former_names import Renamer, current_name, oldest_name, renamer_for
from .model_texts import is_model_text
from .object_keys import decode_with_object_keys
from .records import CLASSES_MAX, is_record, written_names
from .set_order import convert_sorted, in_order
from .unions import TaggedUnion, decode_member, is_tagged_union, tagged

T = TypeVar("T")
EXTENSION = 1
"""The type code of the msgpack extension for large integers."""
LEAST, MOST = -(1 << 63), (1 << 64) - 1
"""The range of msgpack's own integers."""
NUMPY_KINDS = "biufU"
"""The kinds of NumPy's dtypes for booleans, integers, floats and text."""
NATIVE = (bytes, datetime, msgspec.msgpack.Ext)
"""Types that msgpack has and JSON lacks."""
NAIVE_REFUSED = 'Expected `datetime` with a time zone, since the App has `datetimes="utc"`'
_may_have_lost_zone = _native.may_have_lost_zone
_marked_timestamps = _native.marked_timestamps


class Untyped:
    """Whether any message of this process declares `Any` (fields/untyped_values.py) or a model."""

    exists: ClassVar[bool] = False


def _to_encodable(value: Any) -> object:
    """Convert a Table, or any other value that msgspec cannot encode, to a value that it can. This
    is the encoders' `enc_hook`."""
    if type(value) is Table:
        return dict(cast("Table[Any, Any]", value).items())  # Quoted, as subscripting is slow.
    if is_encoded_deque(value.__class__):
        return list(value)
    if type(value) is ZoneInfo and RUNNING_ENTRY.rules.zones_kept:
        return datetimes.zone_parts(value)
    if isinstance(value, date) and type(value).__module__ == "freezegun.api":
        return _real_date(value)
    if RUNNING_ENTRY.rules.ordinary_values_taken:
        plain = _equal_plain_value(value)
        if plain is not None:
            return plain
    if RUNNING_ENTRY.rules.models_sent:
        extension = encodable(value, _encode_exactly)  # A secret, a URL or an `Extension`.
        if extension is not None:
            return extension
    # The value cannot be encoded. Without this hook, msgspec raises its own error for it. That
    # error's text becomes part of a replicated reply, so it must not be reworded.
    return msgspec.msgpack.encode(value)


def _equal_plain_value(value: Any) -> object:
    """Return the plain equivalent of a range or of a NumPy scalar, or None for any other value."""
    cls = value.__class__
    if cls is range:
        return list(value)
    is_scalar = cls.__module__ == "numpy" and cls.__name__ != "ndarray" and hasattr(value, "item")
    if not is_scalar or value.dtype.kind not in NUMPY_KINDS:
        return None
    item = value.item()
    # A scalar that has no equivalent in Python, such as a long double, returns itself.
    return None if type(item) is cls else item


def _real_date(fake: date) -> date:
    """Return the real date or datetime for one from a test's frozen clock, whose subclasses msgspec
    refuses."""
    real: Any = next(cls for cls in type(fake).__mro__ if cls.__module__ == "datetime")
    return real.fromisoformat(fake.isoformat())


def _decode_custom(hint: Any, plain: object) -> object:
    """Build a value of a type that msgspec does not know, from what it has decoded without types.
    This is the decoders' `dec_hook`."""
    if hint is ZoneInfo:
        return datetimes.zone_named(plain)
    if is_tagged_union(hint):
        return decode_member(hint, plain, _convert)
    if is_collection(hint):
        return hint.build(_convert(plain, hint.plain))
    if is_model_text(hint):
        return hint.build(plain)
    return Table(_convert(plain, dict_hint(hint)))


def _convert(value: object, cls: Any) -> Any:
    return msgspec.convert(value, cls, builtin_types=(bytes,), dec_hook=_decode_custom)


encode_64_bits: Callable[[object], bytes] = msgspec.msgpack.Encoder(enc_hook=_to_encodable).encode


Encode = Callable[[object], bytes]


def usual_form(cls: type) -> datetimes.Form | None:
    """Choose the default form of the local datetimes in a value of this class, or None for UTC.

    A message class may be a request, a reply or an event, and its reader is not known here. So it
    gets marked timestamps, which every decoder can read. Any other value keeps its full zones.
    """
    if not RUNNING_ENTRY.keeps_zones:
        return None
    return datetimes.as_marked_timestamp if hasattr(cls, "__message_id__") else datetimes.exactly


def output_form(_: type) -> datetimes.Form | None:
    """Choose the form of local datetimes in what goes to clients and web pages."""
    return datetimes.with_offset if RUNNING_ENTRY.keeps_zones else None


def request_form(_: type) -> datetimes.Form:
    """Choose the form of local datetimes in what a client sends. It ignores the rules of any
    machine that has run in the client's process."""
    return datetimes.as_marked_timestamp


def encode(value: object, form_of: FormOf = usual_form) -> bytes:
    """Encode a value as msgpack.

    msgspec encodes it in one pass. Two cases take a second, slow pass in Python (`_write`): an
    integer overflows, or a local datetime has lost a zone that should be kept.
    """
    # Messages with `Any` or pydantic models have a faster path in C. fields/field_rules.py marks
    # their classes, with `__lowered__` and `__holds_models__` respectively. If C declines, the
    # values under `Any` are first replaced by ones that msgpack can restore.
    if Untyped.exists:
        class_attributes = vars(type(value))
        if "__lowered__" in class_attributes or "__holds_models__" in class_attributes:
            if body := encoded_in_c(value, form_of):
                return body
            value = _lowered(value)
    plain = _with_oldest_names(value, _encode_exactly) if Renamer.is_needed else value
    try:
        if RUNNING_ENTRY.sorts_sets:
            body = _native.with_sorted_sets(_encode_with_msgspec, plain)
        elif TaggedUnion.exists:
            body = _encode_with_msgspec(plain)
        else:  # Most apps take this path, so it saves a call.
            body = encode_64_bits(plain)
    except OverflowError:  # It has a large integer, or a datetime that UTC does not reach.
        return _encode_in_python(plain, form_of(type(value)))
    # msgspec has written every aware datetime as a timestamp in UTC. If that may have dropped a
    # zone which should be kept, encode the value again.
    if not _may_have_lost_zone(plain, body):
        return body
    form = form_of(type(value))
    if form is None:  # The datetimes are meant to become UTC.
        return body
    # C takes the message itself, since it writes the oldest names of the fields on its own.
    if body_from_c := encoded_in_c(value, form_of):
        return body_from_c
    return _with_zones(plain, form) or body  # `body` is right if no datetime was local after all.


def encode_zoneless(value: object) -> bytes:
    """Encode a value that has no `Any`, and whose datetimes are all in UTC. This saves the search
    for other datetimes. It repeats steps of `encode`, since a call would cost as much as it
    saves."""
    if Renamer.is_needed:
        value = _with_oldest_names(value, _encode_exactly)
    try:
        if RUNNING_ENTRY.sorts_sets:
            return _native.with_sorted_sets(_encode_with_msgspec, value)
        return _encode_with_msgspec(value) if TaggedUnion.exists else encode_64_bits(value)
    except OverflowError:
        return _encode_in_python(value, None)


def encoder(message: type, form_of: FormOf) -> Encode:
    """Return a function that does what `encode` does, for the messages of one class."""
    if not may_hold_datetimes(message):
        return encoding_in_c(message, form_of, encode_zoneless)
    return encoding_in_c(message, form_of, lambda value: encode(value, form_of))


@lru_cache(CLASSES_MAX)
def sender_encoder(message: type) -> Encode:
    """Return the `encoder` that clients and workers use."""
    return encoder(message, request_form)


def encode_sorted(value: object, form_of: FormOf = usual_form) -> bytes:
    """Encode a value as `encode` does, with sets in the order that a replica gives them."""
    return _native.with_sorted_sets(partial(encode, form_of=form_of), value)


def encode_only_fields(value: object, form_of: FormOf = output_form) -> bytes:
    """Encode a value as `encode_sorted` does, but leave out the attributes of records that are not
    fields (`is_open` in records.py). This is slower."""
    value = _lowered(value)
    form = form_of(type(value))
    # Renaming encodes the value and decodes it again. If zones are kept, that round trip must keep
    # them whole, so that the final pass can still write them in `form`.
    round_trip_form = None if form is None else datetimes.exactly
    plain = _with_oldest_names(value, partial(_write_without_converting, form=round_trip_form))
    return _native.with_sorted_sets(partial(_write_without_converting, form=form), plain)


def _write_without_converting(value: object, form: datetimes.Form | None) -> bytes:
    """Encode a value with `_write` alone. Unlike msgspec, that writes only a record's fields."""
    out = bytearray()
    _write(tagged(value), out, form)
    return bytes(out)


def _encode_exactly(value: object) -> bytes:
    """Encode a value that leftfold itself will decode again, so with the full zones of its
    datetimes."""
    form = datetimes.exactly if RUNNING_ENTRY.rules.zones_kept else None
    try:
        body = _encode_with_msgspec(value)
    except OverflowError:
        return _encode_in_python(value, form)
    if form and _may_have_lost_zone(value, body):
        return _with_zones(value, form) or body
    return body


def _with_zones(value: object, form: datetimes.Form) -> bytes | None:
    """Encode a value with its local datetimes in this form, or return None if it has none after
    all. The search in C also sees attributes that are not encoded. Those may differ between
    replicas, and so must not decide how the rest is written."""
    local_datetimes: list[datetime] = []

    def write_local(moment: datetime) -> bytes:
        local_datetimes.append(moment)
        return form(moment)

    body = _encode_in_python(value, write_local)
    return body if local_datetimes else None


def _lowered(value: object) -> object:
    """Replace the values under a message's `Any` that msgpack would not restore, each by a `Typed`
    (fields/untyped_values.py)."""
    lower = vars(type(value)).get("__lowered__")
    return value if lower is None else lower(value)


def _with_oldest_names(value: object, write: Callable[[object], bytes]) -> object:
    """Replace a message that has renamed fields with its plain values, in which each field has its
    oldest name (former_names.py). The plain values come from encoding the message with `write`, and
    decoding it without types. Any other value is returned as it is."""
    cls = type(value)
    if not vars(cls).get("__has_former_names__") or "__message_id__" not in vars(cls):
        return value
    renamer = renamer_for(cls)
    # There is no renamer if only the fields of a NamedTuple were renamed. A NamedTuple is written
    # as an array, without names, so nothing has to change. Under cluster versions without the rule
    # `values_compared`, such a message failed the assertion below, and a replay must fail too.
    if renamer is None and RUNNING_ENTRY.rules.values_compared:
        return value
    assert renamer is not None
    body = _native.with_sorted_sets(write, value)
    return renamer.renamed(decode_any(body), oldest_name)


def _encode_with_msgspec(value: object) -> bytes:
    """Add the tags of unions, and encode the value in one pass."""
    return encode_64_bits(tagged(value))


def _encode_in_python(value: object, form: datetimes.Form | None) -> bytes:
    """Encode a value in Python, which is slow but supports large integers and local datetimes."""
    write = partial(_convert_and_write, form=form)
    return _native.with_sorted_sets(write, value) if RUNNING_ENTRY.sorts_sets else write(value)


def _convert_and_write(value: object, form: datetimes.Form | None) -> bytes:
    """Let msgspec convert a value to plain values, so that fields come in msgspec's order, and then
    encode those with `_write`."""
    value = tagged(value)
    out = bytearray()
    try:
        value = convert_sorted(_to_builtins, value)
    except TypeError:
        # A record that is a dict's key has become a dict, which has no hash. `_write` can encode
        # the unconverted value instead.
        if not RUNNING_ENTRY.encodes_object_keys:
            raise
    _write(value, out, form)
    return bytes(out)


def _to_builtins(value: object) -> Any:
    return msgspec.to_builtins(value, builtin_types=NATIVE, enc_hook=_to_encodable)


def decoder(cls: type[T]) -> Callable[[bytes], T]:
    """Return a function that decodes values of this class from msgpack.

    The function has up to four layers, from the outside in: C takes the usual messages; former
    names of fields are replaced; datetimes get their offsets, or are made UTC; and msgspec decodes.
    If msgspec stumbles over an extension, `_decode_extended` takes over.
    """
    decode_64_bits = msgspec.msgpack.Decoder(
        cls, dec_hook=_decode_custom, ext_hook=_read_restored_extension
    ).decode
    is_message = hasattr(cls, "__message_id__")

    def decode_zoneless(body: bytes) -> T:
        try:
            return decode_64_bits(body)
        except msgspec.ValidationError as error:
            return _decode_extended(body, cls, error)

    def decode_with_zones(body: bytes) -> T:
        if is_message and _marked_timestamps(body):
            body = with_offsets(body, datetimes.with_offset)
        try:
            value: T = decode_64_bits(body)
        except msgspec.ValidationError as error:
            value = _decode_extended(body, cls, error)
        if RUNNING_ENTRY.makes_utc and _native.may_hold_local_time(value):
            return in_utc(value)
        return value

    def in_utc(value: T) -> T:
        """Convert a value's local datetimes to UTC, by encoding and decoding it. Refuse naive
        ones."""
        moments = [*datetimes.outside_utc(value)]
        if any(moment.tzinfo is None for moment in moments):
            raise msgspec.ValidationError(NAIVE_REFUSED)
        if not moments:
            return value
        return _from_plain(decode_any(encode(value)), cls)

    decode = decode_zoneless if is_message and not may_hold_datetimes(cls) else decode_with_zones
    renamer = renamer_for(cls)
    if renamer is None:
        return decoding_in_c(cls, decode)

    def decode_under_any_name(body: bytes) -> T:
        body = bytes(body)  # A memoryview cannot be searched.
        if renamer.may_find_names_in(body):
            body = _encode_exactly(renamer.renamed(decode_any(body), current_name))
        return decode(body)

    return decoding_in_c(cls, decode_under_any_name)


def _decode_extended(body: bytes, cls: type[T], error: msgspec.ValidationError) -> T:
    """Decode a body without types and convert it, if `error` is about an extension, which msgspec
    never accepts for a declared type. Any other error is raised again."""
    if "`ext`" not in str(error):
        raise error
    return _from_plain(decode_any(body), cls)


def _from_plain(plain: object, cls: type[T]) -> T:
    """Build an instance of a class from plain values. If the class declares `Any`, this first
    reverses `_lowered`."""
    return _convert(restored(plain) if hasattr(cls, "__lowered__") else plain, cls)


def decode_any(body: bytes) -> Any:
    """Decode a body as `decode_untyped` does, but allow the key of a dict to be an object."""
    if _marked_timestamps(body):
        body = with_offsets(body)
    try:
        return decode_untyped(body)
    except TypeError, msgspec.DecodeError:
        if not RUNNING_ENTRY.encodes_object_keys:
            raise
        return decode_with_object_keys(bytes(body), decode_untyped)


def with_offsets(body: bytes, form: datetimes.Form = datetimes.exactly) -> bytes:
    """Rewrite a request's marked timestamps so that msgspec reads them with their offsets, if the
    app keeps zones."""
    starts = _marked_timestamps(body) if RUNNING_ENTRY.keeps_zones else None
    return datetimes.unmarked(body, starts, form) if starts else body


def read_extension(code: int, data: memoryview) -> object:
    """Return the integer or the datetime that an extension holds, for decoders of values of any
    type."""
    if code == datetimes.EXTENSION and RUNNING_ENTRY.rules.zones_kept:
        return datetimes.read_exactly(data)
    if code in BY_CODE and RUNNING_ENTRY.rules.models_sent:
        return BY_CODE[code](decode_untyped(data))
    if code != EXTENSION:
        return msgspec.msgpack.Ext(code, bytes(data))
    return int.from_bytes(data, "little", signed=True)


def _read_restored_extension(code: int, data: memoryview) -> object:
    """Read an extension as `read_extension` does, but turn a `Typed` into the value that it stands
    for, such as a Decimal under `Any`."""
    value = read_extension(code, data)
    return restored(value) if type(value) is Typed else value


decode_untyped = msgspec.msgpack.Decoder(ext_hook=read_extension).decode
"""Decodes a body to plain values."""


def _write(value: Any, out: bytearray, form: datetimes.Form | None) -> None:
    """Append a value's msgpack to `out`. This walks the containers and records, writes large
    integers and local datetimes itself, and leaves every other scalar to msgspec."""
    if type(value) is int and not LEAST <= value <= MOST:
        data = value.to_bytes(value.bit_length() // 8 + 1, "little", signed=True)
        out += encode_64_bits(msgspec.msgpack.Ext(EXTENSION, data))
    elif form and isinstance(value, datetimes.MOMENTS) and datetimes.is_local(value):
        out += form(value)
    elif is_record(value.__class__):
        _write({name: getattr(value, name) for name in written_names(value.__class__)}, out, form)
    elif isinstance(value, set | frozenset):
        _write(in_order(list(cast(set[Any], value))), out, form)
    elif isinstance(value, dict | Table):
        mapping = cast(dict[Any, Any], value)
        out += _head(len(mapping), 0x80, 0xDE)
        for key, item in mapping.items():
            _write(key, out, form)
            _write(item, out, form)
    elif isinstance(value, list | tuple | deque):
        items = cast(list[Any], value)
        out += _head(len(items), 0x90, 0xDC)
        for item in items:
            _write(item, out, form)
    else:
        out += encode_64_bits(value)


def array_head(length: int) -> bytes:
    """Return the header of an array with this many items."""
    return _head(length, 0x90, 0xDC)


def map_head(length: int) -> bytes:
    """Return the header of a map with this many entries."""
    return _head(length, 0x80, 0xDE)


def _head(length: int, short: int, long: int) -> bytes:
    """Return the header of a map or an array. `short` is the first byte for up to 15 items, and
    `long` is the first byte for a length of 16 bits."""
    if length < 16:
        return bytes((short | length,))
    return pack(">BH", long, length) if length < 1 << 16 else pack(">BI", long + 1, length)
