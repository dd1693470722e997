"""Finds a new field that will keep its default, although a hook assigns it.

A hook does not overwrite the stored value of a field with `init=False` (fields/hooks.py). In a stored
message, and in a class that was renamed, it cannot tell such a value from a new field's default.
"""

import dis
from collections.abc import Iterator
from inspect import getattr_static
from types import FunctionType
from typing import NamedTuple

from ....fields.hooks import hook_of
from ....machine_state.state import State
from ....schema.field_compatibility import names_of
from ..judging.build_pair import BuildPair
from ..judging.class_traits import classes_with_code
from ..judging.inventory import PARTS
from ..judging.stored_classes import StoredClass

WRITES = ("STORE_ATTR", "LOAD_CONST")
"""A frozen class passes the field's name to `object.__setattr__`."""


class SkippedField(NamedTuple):
    """A new field, and what holds the objects in which it would keep its default."""

    holder: str
    owner: str
    name: str
    is_upcast: bool
    """Whether those objects pass an upcaster, which may set it."""

    def __str__(self) -> str:
        return (
            f"{self.holder}s, the new field {self.owner}.{self.name} gets its default, and not what "
            "__post_init__ assigns. Unless an upcaster sets it, give it the default None, and "
            f"assign it under `if self.{self.name} is None`"
        )


def skipped_hook_mistakes(builds: BuildPair, state: State) -> list[str]:
    """The reasons to refuse this release, given the state before it."""
    return [f"in {field}" for field in _skipped_fields(builds, state) if not field.is_upcast]


def skipped_hook_warnings(builds: BuildPair, state: State) -> list[str]:
    """The warnings for a release that was not refused, or for a rollback."""
    try:
        return [f"In {field}." for field in _skipped_fields(builds, state)]
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (a report must not end the activation)
        return ["leftfold could not check whether hooks will fill this release's new fields."]


def _skipped_fields(builds: BuildPair, state: State) -> list[SkippedField]:
    """This runs none of the app's code."""
    return sorted({*_in_messages(builds, state), *_in_renamed_classes(builds, state)})


def _in_messages(builds: BuildPair, state: State) -> Iterator[SkippedField]:
    for id in builds.changed["message"] & classes_with_code(builds.new)["message"]:
        change = builds.message_change(id)
        for old, new in change.class_pairs:
            for name in _added_fields(old, new):
                for holder in _holders_of(id, builds, state):
                    yield SkippedField(holder, new.name, name, change.declared.is_upcast)


def _holders_of(id: int, builds: BuildPair, state: State) -> Iterator[str]:
    for part in PARTS:
        if id in part.classes(builds.old_classes.schema):
            messages = (message for item in part.items(state, {id}) for message in item.messages)
            if any(message.id == id for message in messages):
                yield part.noun


def _in_renamed_classes(builds: BuildPair, state: State) -> Iterator[SkippedField]:
    changed = builds.changed["actor"] & classes_with_code(builds.new)["actor"]
    for id in filter(state.actors.get, changed):
        holder = f"existing {builds.new.actor_types[id].name} actor"
        change = builds.actor_change(id)
        for old, new in change.class_pairs:
            if old.name != new.name:
                for name in _added_fields(old, new):
                    yield SkippedField(holder, new.name, name, change.declared.is_upcast)


def _added_fields(old: StoredClass, new: StoredClass) -> list[str]:
    """The new fields with `init=False` that the hook assigns before it reads them."""
    stored = {name for field in old.body["fields"] for name in names_of(field)}
    added = [field["name"] for field in new.body["fields"] if stored.isdisjoint(names_of(field))]
    hook = hook_of(new.cls) if added and "hooks" in new.body else None
    if hook is None or not isinstance(hook.function, FunctionType):
        return []
    code = [*_instructions_of(hook.function, new.cls, set())]
    return [name for name in added if name in hook.computed and _writes_first(code, name)]


def _instructions_of(
    function: FunctionType, cls: type, seen: set[FunctionType]
) -> Iterator[dis.Instruction]:
    """Those of the functions and methods that it names are inserted where it names them."""
    seen.add(function)
    for each in dis.get_instructions(function):
        yield each
        helper = None
        if each.opname == "LOAD_GLOBAL":
            helper = function.__globals__.get(each.argval)
        elif each.opname in ("LOAD_ATTR", "LOAD_METHOD"):
            helper = getattr_static(cls, each.argval, None)
        if isinstance(helper, FunctionType) and helper not in seen:
            yield from _instructions_of(helper, cls, seen)


def _writes_first(code: list[dis.Instruction], name: str) -> bool:
    uses = (each.opname for each in code if each.argval == name)
    return next((use for use in uses if use in (*WRITES, "LOAD_ATTR")), None) in WRITES
