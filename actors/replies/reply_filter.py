"""Removes the fields that a reply's type does not declare, before the reply is stored or sent.

A handler may return a subclass, an actor or a dict where it declares a record with fewer fields. A
web server also drops the extra fields, but cannot be relied on: it may run another version of the
app than the one whose guard admitted the caller.

Unlike schema/declared_values.py, this works on the bytes. So no default or hook runs, whatever
remains is unchanged, and a reply of any depth needs no stack. Replies are replicated, so changing
the result needs a new cluster version (protocol/rules.py).

A `ReplyFilter` first turns the declared type into `_Layout`s, which say where a value may hold
*records* (attrs classes and dataclasses). `filtered` then walks the msgpack along those layouts,
and copies everything but the undeclared fields of records.

A record is a msgpack map. Two hidden fields in it are kept: TAG, which names the record's class in
a union, and GIVEN, which lists the optional fields that a pydantic model was given.
"""

from collections.abc import Iterator
from functools import lru_cache
from itertools import cycle
from typing import Any, get_origin

from attrs import Factory, define
from msgspec import DecodeError, Raw, inspect
from msgspec.msgpack import Ext, decode, encode

from ..codec.extensions import Given
from ..codec.field_types import has_only_scalars
from ..codec.former_names import former_names_of
from ..codec.integers import Encode, encode_zoneless, map_head
from ..codec.json_input import alternatives, type_info
from ..codec.object_keys import ARRAY_STARTS, MAP_STARTS, head_of, split_array, split_map
from ..codec.records import CLASSES_MAX, GIVEN, has_other_slots, is_open
from ..codec.unions import TAG
from ..declared.definitions import OTHER_ATTRIBUTE, OTHER_RECORD
from ..declared.shapes import message_shape

ENCODED_TAG = encode(TAG)
ENCODED_GIVEN = encode(GIVEN)
MAY_HAVE_OTHER_FIELDS = OTHER_RECORD | OTHER_ATTRIBUTE

Fields = dict[bytes, "_Layout | None"]
"""The `_Layout` of each field of a record, under each of the field's encoded names."""
Part = tuple[bytes | Raw, "_Layout | None"]
"""An encoded value and its `_Layout`, which is None if the value can hold no record."""


@define(eq=False)
class _Layout:
    """Where a value of one type may hold records. A union fills in several of these attributes."""

    records: dict[bytes, Fields] = Factory(dict[bytes, Fields])
    """The fields of each class of record, by its encoded tag."""
    items: tuple[_Layout | None, ...] = ()
    """A `_Layout` for each position of a tuple, or a single one for all items."""
    key_and_value: tuple[_Layout | None, ...] = ()


class ReplyFilter:
    """The filter for the messages of one class."""

    def __init__(self, message: type) -> None:
        self._records: dict[Any, Fields] = {}
        self._root = self._layout_for(type_info(message))
        # With these classes, msgspec also writes an instance's attributes that are not fields.
        record_classes = (get_origin(cls) or cls for cls in self._records)
        extensible = [cls for cls in record_classes if is_open(cls)]
        # The filter is also needed if a field of the message may hold a record.
        self.is_needed = bool(extensible) or any(self._records[message].values())
        # A *shape* is the check of a declared type in C, which can show quickly that a message has
        # no other fields. It sees other attributes in a `__dict__`, but not those in slots. Its
        # result is a set of flags, one for each way in which the message deviates from its type.
        has_shortcut = self.is_needed and not any(map(has_other_slots, extensible))
        self._shape = message_shape(message) if has_shortcut else None

    def encoder(self, encode_any: Encode) -> Encode:
        """Return a function that encodes and filters valid messages. Most messages need neither the
        filter nor the slower general encoder, `encode_any`."""
        if self._shape is None:
            return lambda message: self.filtered(message, encode_any(message))
        deviations_of = self._shape.deviations_of_checked

        def encode_message(message: object) -> bytes:
            if deviations_of(message):
                return self.filtered(message, encode_any(message))
            return encode_zoneless(message)

        return encode_message

    def filtered(self, message: object, body: bytes) -> bytes:
        """Return the body of a valid message, without undeclared fields."""
        if self._shape and not self._shape.deviations_of_checked(message) & MAY_HAVE_OTHER_FIELDS:
            return body
        out = bytearray()
        # Walk the bytes depth first. `waiting` has the remaining parts of each container that has
        # been entered. A part that can hold no record is copied. Any other part is split, and its
        # own parts come next.
        waiting: list[Iterator[Part]] = [iter([(body, self._root)])]
        while waiting:
            for value, layout in waiting[-1]:
                if layout is None:
                    out += value
                    continue
                head, parts = _opened(bytes(value), layout)
                out += head
                waiting.append(parts)
                break
            else:
                waiting.pop()
        return bytes(out)

    def _layout_for(self, info: inspect.Type) -> _Layout | None:
        """Make the layout of a type, or return None if its values can hold no record."""
        layout = _Layout()
        for member in alternatives(info):
            if isinstance(member, inspect.DataclassType):
                layout.records[encode(member.cls.__name__)] = self._fields_of(member)
            elif isinstance(member, inspect.CollectionType):
                layout.items = self._layouts_for(member.item_type)
            elif isinstance(member, inspect.TupleType):
                layout.items = self._layouts_for(*member.item_types)
            elif isinstance(member, inspect.DictType):
                layout.key_and_value = self._layouts_for(member.key_type, member.value_type)
        return layout if layout.records or layout.items or layout.key_and_value else None

    def _layouts_for(self, *types: inspect.Type) -> tuple[_Layout | None, ...]:
        layouts = [self._layout_for(info) for info in types]
        return tuple(layouts) if any(layouts) else ()

    def _fields_of(self, info: inspect.DataclassType) -> Fields:
        if info.cls not in self._records:
            fields: Fields = {ENCODED_TAG: None}
            if hasattr(info.cls, GIVEN):
                fields[ENCODED_GIVEN] = None
            self._records[info.cls] = fields  # Note the class first, since it may contain itself.
            former = former_names_of(get_origin(info.cls) or info.cls)
            for field in info.fields:
                names = field.encode_name, *former.get(field.name, ())
                fields |= dict.fromkeys(map(encode, names), self._layout_for(field.type))
        return self._records[info.cls]


@lru_cache(CLASSES_MAX)
def filter_for(message: type) -> ReplyFilter | None:
    """Return the filter for a message class, or None if its messages can hold no undeclared
    field."""
    if has_only_scalars(message) and not is_open(message):
        return None
    reply_filter = ReplyFilter(message)
    return reply_filter if reply_filter.is_needed else None


def _opened(value: bytes, layout: _Layout) -> tuple[bytes, Iterator[Part]]:
    """Return the bytes that a filtered value starts with, and the parts that follow them."""
    if layout.records and value[0] in MAP_STARTS:
        parts = _declared_parts(value, layout.records)
        return map_head(len(parts) // 2), iter(parts)
    if layout.key_and_value and value[0] in MAP_STARTS:
        return head_of(value), zip(split_map(value), cycle(layout.key_and_value))
    if layout.items and value[0] in ARRAY_STARTS:
        return head_of(value), zip(split_array(value), cycle(layout.items))
    return value, iter(())


def _declared_parts(record: bytes, classes: dict[bytes, Fields]) -> list[Part]:
    """Return the names and values of the declared fields, in turn."""
    written = split_map(record)  # Names and values alternate.
    values = dict(zip(map(bytes, written[::2]), written[1::2], strict=True))
    if len(classes) == 1:
        (fields,) = classes.values()
    elif (fields := classes.get(bytes(values.get(ENCODED_TAG, b"")))) is None:
        # Without a tag, the record may be of any of the classes.
        fields = {
            name: layout for of_class in classes.values() for name, layout in of_class.items()
        }
    parts: list[Part] = []
    for name, value in values.items():
        kept = _declared_given(value, fields) if name == ENCODED_GIVEN else value
        if name in fields and kept is not None:
            parts += (name, None), (kept, fields[name])
    return parts


def _declared_given(value: Raw, fields: Fields) -> bytes | None:
    """Return a model's `Given` without the names that a subclass adds, or None if the value is no
    `Given`, as can happen in a dict."""
    try:
        given = decode(value, type=Ext)
        names = decode(given.data, type=list[str])
    except DecodeError:
        return None
    declared = [name for name in names if encode(name) in fields]
    return encode(Ext(Given.code, encode(declared))) if given.code == Given.code else None
