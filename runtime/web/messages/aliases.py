"""The aliases of pydantic's models, which apply to the JSON of HTTP and nowhere else.

This file renames the fields of replies and events. pydantic itself reads the aliases in a request.
"""

from functools import lru_cache
from typing import Any

from msgspec import inspect

from ....actors.codec.json_input import alternatives, item_types, record_type, type_info
from ....actors.codec.records import CLASSES_MAX, holds_models, is_model
from ....actors.fields.constraints import all_members


def request_aliases(cls: Any) -> dict[str, list[str]]:
    """Return the aliases under which a model takes each field."""
    if not is_model(cls) or not cls.model_config.get("validate_by_alias", True):
        return {}
    aliases: dict[str, list[str]] = {}
    for name, field in cls.model_fields.items():
        # An alias is None, a string, a path, or an `AliasChoices` of several. Only strings count.
        choices = getattr(field.validation_alias, "choices", [field.validation_alias])
        if texts := [choice for choice in choices if isinstance(choice, str)]:
            aliases[name] = texts
    return aliases


def reply_aliases(cls: Any) -> dict[str, str]:
    """Return the alias under which a model shows each field."""
    fields = cls.model_fields.items() if is_model(cls) else ()
    return {name: field.serialization_alias for name, field in fields if field.serialization_alias}


@lru_cache(CLASSES_MAX)
def has_aliases(message: type | None) -> bool:
    """Whether a message of this class may hold a model that shows a field under an alias."""
    if message is None or not holds_models(message):
        return False
    classes = (getattr(member.info, "cls", None) for member in all_members(type_info(message)))
    return any(map(reply_aliases, classes))


def with_aliases(plain: Any, message: type) -> Any:
    """The plain values of a reply or an event, under their aliases."""
    info: Any = type_info(message)
    # A boxed class only wraps a value in its one field, and the JSON has just that value.
    return _renamed(plain, info.fields[0].type if "__boxed__" in vars(message) else info)


_reply_aliases = lru_cache(CLASSES_MAX)(reply_aliases)


def _renamed(plain: Any, info: inspect.Type) -> Any:
    """Return the plain values of this type, with each model's fields under their aliases."""
    if plain.__class__ is not list and plain.__class__ is not dict:
        return plain
    members = alternatives(info)
    mapping = next((each for each in members if isinstance(each, inspect.DictType)), None)
    if plain.__class__ is list:
        types = item_types(members)
        if types is None and mapping is not None:  # This mapping is written as pairs.
            types = [inspect.TupleType((mapping.key_type, mapping.value_type))] * len(plain)
        if types is None:
            return plain
        return [_renamed(item, item_type) for item, item_type in zip(plain, types, strict=False)]
    if mapping is not None:
        return {key: _renamed(item, mapping.value_type) for key, item in plain.items()}
    record = record_type(plain, members)
    return plain if record is None else _renamed_fields(plain, record)


def _renamed_fields(plain: Any, record: inspect.DataclassType) -> dict[str, Any]:
    types = {field.name: field.type for field in record.fields}
    fields: dict[str, Any] = {}
    for name, item in plain.items():
        written = _reply_aliases(record.cls).get(name) or name
        fields[written] = _renamed(item, types[name]) if name in types else item
    return fields
