"""Actor keys that are tuples or enums. The model holds the string that the tools show for one."""

import json
from datetime import date
from uuid import UUID

from .values import Member

PARTS = {"str": str, "int": int, "UUID": UUID, "date": date.fromisoformat}
"""The scalars that a tuple may hold, and how to read each from JSON."""


def text_of_key(type_, key):
    plain = type_.to_json(key)
    if type_.kind == "enum":
        return plain
    return json.dumps(plain, ensure_ascii=False, separators=(",", ":"))


def key_of_text(type_, text):
    if type_.kind == "enum":
        return _read(type_, text)
    items = tuple(map(_read, type_.parts, json.loads(text)))
    return items if type_.kind == "tuple" else type_.of(*items)


def rank_of_key(actor, key):
    """Lookups order a tuple part by part. Dates and UUIDs sort as their strings do."""
    return key if actor.text_key is None or actor.text_key.kind == "enum" else json.loads(key)


def _read(type_, plain):
    if type_.kind == "enum":
        return Member(type_.name, next(name for name, value in type_.members if value == plain))
    return PARTS[type_.kind](plain)
