"""Writes the text of values that JSON lacks, and reads back the JSON that unfolding.py shows.

This is for *undeclared* values, whose type no annotation gives, when an operator views or sets
them. A *leaf* is such a value that is shown as one text, for example `{"$class": "Decimal",
"$value": "1.50"}`.

Only the standard library's classes below are read, so no input can name a class of the app.
"""

from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID
lazy from fractions import Fraction
lazy from zoneinfo import ZoneInfo

import msgspec

from .extensions import MASK, is_secret, is_url

CLASS, ITEMS, VALUE = "$class", "$items", "$value"
WITH_TEXT = (
    "builtins",
    "datetime",
    "decimal",
    "fractions",
    "ipaddress",
    "operator",
    "pathlib",
    "re",
    "uuid",
    "zoneinfo",
)
"""The modules of the leaves (undeclared/storable/leaves.py)."""
SECOND = "#2"
"""The suffix of the later of two equal times, as when the clocks go back."""


def text_of_leaf(value: Any) -> str | None:
    """Return the text of a leaf, or None for any other value. No code of a subclass runs."""
    if isinstance(value, Enum):
        return value._name_ or str(value._value_)
    if isinstance(value, datetime | time):
        base: Any = datetime if isinstance(value, datetime) else time
        zone = getattr(value.tzinfo, "key", None)
        zone_suffix = f"[{zone}]" if zone else ""
        fold_suffix = SECOND if value.fold else ""
        return base.isoformat(value) + zone_suffix + fold_suffix
    if is_secret(value):
        return MASK
    if is_url(value.__class__):
        return str(value)
    if type(value).__module__ == "numpy":
        return str(value.tolist() if value.ndim else value)
    if isinstance(value, bytes):
        return bytes.hex(value)
    if isinstance(value, timedelta):
        return msgspec.to_builtins(timedelta(value.days, value.seconds, value.microseconds))
    if isinstance(value, tuple | frozenset | list | dict | set | deque):
        return None
    # Use the text of the nearest base from the standard library, other than `object`.
    bases = (
        base for base in type(value).__mro__[:-1] if base.__module__.partition(".")[0] in WITH_TEXT
    )
    base = next(bases, None)
    if base is None:
        return None
    return base.__repr__(value) if base.__str__ is object.__str__ else base.__str__(value)


def _clock(cls: Any) -> Callable[[str], Any]:
    """Return the parser for the text of a datetime or a time."""

    def read(text: str) -> Any:
        written, _, zone = text.removesuffix(SECOND).removesuffix("]").partition("[")
        value = cls.fromisoformat(written).replace(fold=text.endswith(SECOND))
        return value.replace(tzinfo=ZoneInfo(zone)) if zone else value

    return read


LEAVES: dict[str, Callable[[str], Any]] = {
    "float": float,
    "complex": complex,
    "bytes": bytes.fromhex,
    "Decimal": Decimal,
    "Fraction": lambda text: Fraction(*map(int, text.split("/"))),
    "UUID": UUID,
    "date": date.fromisoformat,
    "datetime": _clock(datetime),
    "time": _clock(time),
    "timedelta": lambda text: msgspec.convert(text, timedelta),
}
SEQUENCES: dict[str, Callable[[Any], Any]] = {"tuple": tuple, "set": set, "frozenset": frozenset}
MAPPINGS: dict[str, Callable[[Any], Any]] = {
    "dict": dict,
    "Counter": Counter,
    "OrderedDict": OrderedDict,
}


def read_shown(shown: Any) -> Any:
    """Return the value that this JSON shows. Raises ValueError for an object of the app, or a
    `$ref`."""
    if type(shown) is list:
        return [*map(read_shown, shown)]  # pyright: ignore
    if type(shown) is not dict:
        return shown
    fields: dict[str, Any] = shown  # pyright: ignore
    # A key with one "$" is a mark, such as `$class`. A dict's own key that begins with "$" is
    # written with a second one.
    marks = [key for key in fields if key.startswith("$") and not key.startswith("$$")]
    if not marks:
        return {key.removeprefix("$"): read_shown(item) for key, item in fields.items()}
    try:
        return _read_marked(fields.get(CLASS), fields)
    except (ArithmeticError, AttributeError, LookupError, TypeError) as error:
        raise ValueError(f"this is no valid {fields.get(CLASS)}") from error


def _read_marked(name: Any, fields: dict[str, Any]) -> Any:
    if name in LEAVES and type(fields[VALUE]) is str:
        return LEAVES[name](fields[VALUE])
    if name in SEQUENCES:
        return SEQUENCES[name](read_shown(fields[ITEMS]))
    if name in MAPPINGS:
        return MAPPINGS[name](dict(read_shown(fields[ITEMS])))
    if name == "deque":
        return deque[Any](read_shown(fields[ITEMS]), fields.get("maxlen"))
    raise ValueError(
        "only plain data can be set, and no object or reference: set each attribute by its own path, "
        "or use a command. A key that begins with $ is written with $$"
    )
