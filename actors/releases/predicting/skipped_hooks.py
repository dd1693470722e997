"""Finds a new field that will keep its default, although a hook assigns it.

Suppose that a release adds `total: int = field(init=False, default=0)`, and that `__post_init__`
computes it. When an object is loaded, its hook is not allowed to overwrite the stored value of such
a field (fields/hooks.py). In a stored message, and in a class that was renamed, loading cannot tell
a stored value from the new field's default. So `total` would stay 0.

This reads the hook's bytecode, to see whether it assigns the field before it reads it.
"""

import dis
from collections.abc import Iterator
from inspect import getattr_static
from itertools import takewhile
from types import FunctionType
from typing import NamedTuple

from ...fields.hooks import hook_of
from ...machine_state.state import State
from ...schema.field_compatibility import names_of
from ..judging.build_pair import BuildPair
from ..judging.class_traits import classes_with_code
from ..judging.inventory import PARTS
from ..judging.stored_classes import StoredClass

USES = ("LOAD_ATTR", "STORE_ATTR", "LOAD_CONST")
"""The instructions that can name a field. A frozen class passes the name to `object.__setattr__`,
as a constant."""
SETTERS = ("setattr", "__setattr__")
SETTER_DISTANCE_MAX = 3
"""The most instructions between one of the SETTERS and the field's name."""


class SkippedField(NamedTuple):
    """A new field, and what holds the objects in which it would keep its default."""

    holder: str
    owner: str
    name: str
    is_doubtful: bool
    """Whether an upcaster may set it, or the hook may name it for another purpose."""

    def __str__(self) -> str:
        return (
            f"{self.holder}s, the new field {self.owner}.{self.name} gets its default, and not what "
            "__post_init__ assigns. Unless an upcaster sets it, give it the default None, and "
            f"assign it under `if self.{self.name} is None`"
        )


def skipped_hook_mistakes(builds: BuildPair, state: State) -> list[str]:
    """Return the reasons to refuse this release, given the state before it."""
    fields = _skipped_fields(builds, state) or []
    return [f"in {field}" for field in fields if not field.is_doubtful]


def skipped_hook_warnings(builds: BuildPair, state: State) -> list[str]:
    """Return the warnings for a release that was not refused, or for a rollback."""
    if (fields := _skipped_fields(builds, state)) is None:
        return ["leftfold could not check whether hooks will fill this release's new fields."]
    return [f"In {field}." for field in fields]


def _skipped_fields(builds: BuildPair, state: State) -> list[SkippedField] | None:
    """Find the new fields that would keep their default, or return None if the search fails. This
    runs none of the app's code."""
    try:
        return sorted({*_in_messages(builds, state), *_in_renamed_classes(builds, state)})
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (a guess must not end the process)
        return None


def _in_messages(builds: BuildPair, state: State) -> Iterator[SkippedField]:
    for id in builds.changed["message"] & classes_with_code(builds.new)["message"]:
        change = builds.message_change(id)
        for old, new in change.class_pairs:
            for name, is_doubtful in _added_fields(old, new, change.declared.is_upcast):
                for holder in _holders_of(id, builds, state):
                    yield SkippedField(holder, new.name, name, is_doubtful)


def _holders_of(id: int, builds: BuildPair, state: State) -> Iterator[str]:
    """Yield the name of each part of the state, such as the timers, that holds a message of this
    class."""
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
                for name, is_doubtful in _added_fields(old, new, change.declared.is_upcast):
                    yield SkippedField(holder, new.name, name, is_doubtful)


def _added_fields(
    old: StoredClass, new: StoredClass, is_upcast: bool
) -> Iterator[tuple[str, bool]]:
    """Yield the new fields with `init=False` that the hook seems to assign before it reads them,
    each with its `is_doubtful`."""
    stored = {name for field in old.body["fields"] for name in names_of(field)}
    added = [field["name"] for field in new.body["fields"] if stored.isdisjoint(names_of(field))]
    hook = hook_of(new.cls) if added and "hooks" in new.body else None
    if hook is None or not isinstance(hook.function, FunctionType):
        return
    code = [*_instructions_of(hook.function, new.cls, set())]
    for name in hook.computed.keys() & added:
        uses = (at for at, each in enumerate(code) if each.opname in USES and each.argval == name)
        first = next(uses, None)
        # A hook that reads the field first, as in `if self.total is None`, expects the default.
        if first is not None and code[first].opname != "LOAD_ATTR":
            yield name, is_upcast or not _is_assignment(code, first)


def _instructions_of(
    function: FunctionType, cls: type, seen: set[FunctionType]
) -> Iterator[dis.Instruction]:
    """Yield a function's instructions. The instructions of each function or method that it names
    are inserted where it names them."""
    seen.add(function)
    for each in dis.get_instructions(function):
        yield each
        helper = None
        if each.opname == "LOAD_GLOBAL":
            helper = function.__globals__.get(each.argval)
        elif each.opname in ("LOAD_ATTR", "LOAD_METHOD"):
            helper = getattr_static(cls, each.argval, None)
        # `isinstance` would wake a lazy object, such as Django's settings.
        if type(helper) is FunctionType and helper not in seen:
            yield from _instructions_of(helper, cls, seen)


def _is_assignment(code: list[dis.Instruction], at: int) -> bool:
    """Return whether the instruction at `at` assigns the field a value that does not depend on the
    field."""
    if code[at].opname == "STORE_ATTR":
        return True
    # The name is a constant. Look for `setattr(self, "name", value)`: a setter just before the
    # name, and no further use of the name until POP_TOP discards the call's result.
    just_before = code[:at][-SETTER_DISTANCE_MAX:]
    rest_of_call = takewhile(lambda each: each.opname != "POP_TOP", code[at + 1 :])
    is_read = any(each.argval == code[at].argval for each in rest_of_call)
    follows_setter = any(each.argval in SETTERS for each in just_before)
    return follows_setter and not is_read
