"""Strict validation against a data dictionary in QuickFIX's XML format.

It checks that a message has only the tags of its type, all that are required, well-formed and listed
values, and groups with the right counts.

A FIX message is a flat list of (tag, text) pairs. A *repeating group* in it is a tag with a count,
followed by that many *entries*, each of which begins with the same tag. A *component* is only a
named list of fields, which the dictionary includes in several messages.
"""

import re
from collections.abc import Callable
from datetime import date, datetime
from pathlib import Path
from xml.etree import ElementTree

from attrs import define, field

from ...actors.fix.messages import Fields
from ...actors.fix.values import Invalid, Reason
from ..errors import OperatorError
from .wire import read_value

FRAMING_TAGS = (8, 9, 10)
"""The tags that frame a message. The parser has checked and removed them."""


def _check_by_reading(kind: type, prefix: str = "") -> Callable[[str], bool]:
    """Return a check of whether a text, with `prefix` before it, can be read as a `kind`."""

    def is_valid(text: str) -> bool:
        try:
            read_value(kind, prefix + text)
        except ValueError:
            return False
        return True

    return is_valid


is_integer = _check_by_reading(int)
is_decimal = re.compile(r"-?([0-9]+\.?[0-9]*|\.[0-9]+)").fullmatch
"""Matches a decimal number of any length. Only the values that the app reads are limited."""
CHECKS: dict[str, Callable[[str], object]] = {
    "INT": is_integer,
    **dict.fromkeys(("LENGTH", "NUMINGROUP", "SEQNUM"), re.compile("[0-9]{1,18}").fullmatch),
    **dict.fromkeys(("FLOAT", "QTY", "PRICE", "PRICEOFFSET", "AMT", "PERCENTAGE"), is_decimal),
    **dict.fromkeys(("LOCALMKTDATE", "UTCDATEONLY"), _check_by_reading(date)),
    "UTCTIMESTAMP": _check_by_reading(datetime),
    # With any date before it, a time of day can be checked as a timestamp.
    "UTCTIMEONLY": _check_by_reading(datetime, prefix="20000101-"),
    "BOOLEAN": _check_by_reading(bool),
    "CHAR": lambda text: len(text) == 1,
}
"""The check of a value's form, by the field's type in the dictionary. Other types take any text."""


@define(eq=False)
class Part:
    """The tags that a message may have, or one entry of a repeating group."""

    tags: dict[int, Part | None] = field(factory=dict[int, "Part | None"])
    """The permitted tags, in order. A group's count tag maps to the Part for the group's
    entries."""
    required: list[int] = field(factory=list[int])


@define(eq=False)
class Dictionary:
    """The messages and fields of one file."""

    messages: dict[str, Part] = field(factory=dict[str, Part])
    """What each message may hold, by its MsgType."""
    data_tags: dict[int, int] = field(factory=dict[int, int])
    """The tag of each DATA field, by the tag of the LENGTH field that precedes it."""
    _types: dict[int, str] = field(factory=dict[int, str])
    _choices: dict[int, set[str]] = field(factory=dict[int, set[str]])
    """The permitted values of the tags that list any."""
    _numbers: dict[str, int] = field(factory=dict[str, int])
    """The tag of each field, by its name."""
    _components: dict[str, ElementTree.Element] = field(factory=dict[str, ElementTree.Element])

    @classmethod
    def read(cls, path: Path) -> Dictionary:
        """Read a dictionary from its XML file. Raises OperatorError."""
        dictionary = cls()
        try:
            dictionary._load(ElementTree.parse(path).getroot())
        except OSError as error:
            raise OperatorError(f"Cannot read {path}: {error.strerror}.") from None
        except (ElementTree.ParseError, KeyError, ValueError, RecursionError) as error:
            problem = f"{error} is missing" if isinstance(error, KeyError) else error
            raise OperatorError(
                f"{path} is not a FIX 4.4 dictionary in QuickFIX's format: {problem}."
            ) from None
        return dictionary

    def _load(self, root: ElementTree.Element) -> None:
        if (root.get("major"), root.get("minor")) != ("4", "4"):
            raise ValueError('its root is not <fix major="4" minor="4">')
        for element in root.iterfind("fields/field"):
            tag = self._numbers[element.attrib["name"]] = int(element.attrib["number"])
            self._types[tag] = element.attrib["type"]
            if len(element):
                self._choices[tag] = {value.attrib["enum"] for value in element}
        for element in root.iterfind("components/component"):
            self._components[element.attrib["name"]] = element
        for element in root.iterfind("messages/message"):
            part = self.messages[element.attrib["msgtype"]] = Part()
            for section in (*root.iterfind("header"), element, *root.iterfind("trailer")):
                self._add(part, section, is_required=True)

    def _add(self, part: Part, parent: ElementTree.Element, *, is_required: bool) -> Part:
        """Add the fields, groups and components of an XML element to `part`, and return `part`.
        Within an optional component, `is_required` is False, and no field is required."""
        for element in parent:
            name = element.attrib["name"]
            is_element_required = is_required and element.get("required") == "Y"
            if element.tag == "component":
                self._add(part, self._components[name], is_required=is_element_required)
                continue
            tag = self._numbers[name]
            previous_tag = next(reversed(part.tags), 0)
            if tag in FRAMING_TAGS:
                continue
            if self._types[tag] == "DATA" and self._types.get(previous_tag) == "LENGTH":
                self.data_tags[previous_tag] = tag
            is_group = element.tag == "group" and len(element) > 0
            part.tags[tag] = self._add(Part(), element, is_required=True) if is_group else None
            if is_element_required:
                part.required.append(tag)
        return part

    def check(self, type: str, fields: Fields) -> None:
        """Check a message's fields against the dictionary. Raises Invalid."""
        self._check(self.messages[type], fields, 0, None)

    def _check(self, part: Part, fields: Fields, at: int, delimiter: int | None) -> int:
        """Check a message, or one entry of a group, from the field `at` on, and return the index at
        which it ends. `delimiter` is the tag with which each entry of the group begins, or None for
        a message."""
        seen: set[int] = set()
        while at < len(fields):
            tag, text = fields[at]
            # A group's entry ends at a tag that is not the group's, or where the next entry begins.
            if delimiter is not None and (tag not in part.tags or (seen and tag == delimiter)):
                break
            if tag not in part.tags:
                is_known = tag in self._types
                raise Invalid(Reason.NOT_IN_MESSAGE if is_known else Reason.INVALID_TAG, tag)
            if tag in seen:
                raise Invalid(Reason.REPEATED, tag)
            seen.add(tag)
            self._check_value(tag, text)
            at += 1
            # If this tag is a group's count, check the entries that follow.
            if (entry := part.tags[tag]) is not None:
                first_tag = next(iter(entry.tags), 0)
                count = 0
                while at < len(fields) and fields[at][0] == first_tag:
                    at = self._check(entry, fields, at, first_tag)
                    count += 1
                # Another tag of the group here would be an entry that begins with the wrong tag.
                if at < len(fields) and fields[at][0] in entry.tags:
                    raise Invalid(Reason.GROUP_ORDER, fields[at][0])
                if not is_integer(text) or count != int(text):
                    raise Invalid(Reason.GROUP_COUNT, tag)
        for tag in part.required:
            if tag not in seen:
                raise Invalid(Reason.MISSING, tag)
        return at

    def _check_value(self, tag: int, text: str) -> None:
        kind = self._types[tag]
        if kind in CHECKS and not CHECKS[kind](text):
            raise Invalid(Reason.FORMAT, tag)
        chosen = text.split(" ") if kind.startswith("MULTIPLE") else [text]
        is_message_type = tag == 35  # The list of messages decides which types are valid.
        if (
            not is_message_type
            and tag in self._choices
            and not self._choices[tag].issuperset(chosen)
        ):
            raise Invalid(Reason.OUT_OF_RANGE, tag)
