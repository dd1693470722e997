"""Warns of a new field that will keep its default, although a hook assigns it.

A hook does not overwrite the stored value of a field with `init=False` (fields/hooks.py). In a stored
message, and in a class that was renamed, it cannot tell such a value from a new field's default.
"""

import dis
from collections.abc import Iterator
from types import FunctionType

from ....fields.hooks import hook_of
from ....machine_state.state import State
from ....schema.field_compatibility import names_of
from ..judging.build_pair import BuildPair
from ..judging.class_traits import classes_with_code
from ..judging.inventory import PARTS
from ..judging.stored_classes import StoredClass

WRITES = ("STORE_ATTR", "LOAD_CONST")
"""A frozen class passes the field's name to `object.__setattr__`."""


def skipped_hook_warnings(builds: BuildPair, state: State) -> list[str]:
    """The warnings for this release, given the state before it. It runs none of the app's code."""
    try:
        found = {*_in_messages(builds, state), *_in_renamed_classes(builds, state)}
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (a report must not end the activation)
        return ["leftfold could not check whether hooks will fill this release's new fields."]
    return [
        f"In {holder}s, the new field {owner}.{name} gets its default, and not what __post_init__ "
        f"assigns. Unless an upcaster sets it, give it the default None, and assign it under "
        f"`if self.{name} is None`."
        for holder, owner, name in sorted(found)
    ]


def _in_messages(builds: BuildPair, state: State) -> Iterator[tuple[str, str, str]]:
    for id in builds.changed["message"] & classes_with_code(builds.new)["message"]:
        for old, new in builds.message_change(id).class_pairs:
            for name in _added_fields(old, new):
                yield from ((noun, new.name, name) for noun in _holders_of(id, builds, state))


def _holders_of(id: int, builds: BuildPair, state: State) -> Iterator[str]:
    for part in PARTS:
        if id in part.classes(builds.old_classes.schema):
            messages = (message for item in part.items(state, {id}) for message in item.messages)
            if any(message.id == id for message in messages):
                yield part.noun


def _in_renamed_classes(builds: BuildPair, state: State) -> Iterator[tuple[str, str, str]]:
    changed = builds.changed["actor"] & classes_with_code(builds.new)["actor"]
    for id in filter(state.actors.get, changed):
        holder = f"existing {builds.new.actor_types[id].name} actor"
        for old, new in builds.actor_change(id).class_pairs:
            if old.name != new.name:
                yield from ((holder, new.name, name) for name in _added_fields(old, new))


def _added_fields(old: StoredClass, new: StoredClass) -> list[str]:
    """The new fields with `init=False` that the hook assigns before it reads them."""
    stored = {name for field in old.body["fields"] for name in names_of(field)}
    added = [field["name"] for field in new.body["fields"] if stored.isdisjoint(names_of(field))]
    hook = hook_of(new.cls) if added and "hooks" in new.body else None
    if hook is None or not isinstance(hook.function, FunctionType):
        return []
    return [name for name in added if name in hook.computed and _writes_first(hook.function, name)]


def _writes_first(function: FunctionType, name: str) -> bool:
    uses = (each.opname for each in dis.get_instructions(function) if each.argval == name)
    return next((use for use in uses if use in (*WRITES, "LOAD_ATTR")), None) in WRITES
