"""Refuses a cached function whose arguments do not show when its result changes.

For example, a method of an actor with `@functools.cache` would keep returning its first result, and
miss changes to the state until a restart. Replicas restart at different times, so they would
disagree.
"""

from itertools import filterfalse
from types import FunctionType

from ... import _native
from ...app_modules.class_scope import signature_of
from ...app_modules.lazy_imports import names_in
from ...app_modules.opaque_objects import globals_of, members_of
from ...codec.records import is_frozen, is_record
from ...plain.mentions import reached_from
from ..notices.refusals import refuse_new_code
from ..reading.app_code import DOTTED, AppCode, cached_among, source_of
from ..reading.defined_app import DefinedApp

LOOKUPS = frozenset({"at", "all", "count", "exists", "find"})
"""The methods of an actor class that read actors from the state."""


def refuse_cached_state(app: DefinedApp, code: AppCode) -> None:
    """Refuse a cache on a method of an actor or a mutable record, or on a function that uses actors."""
    for function, cached in cached_among(code.reached).items():
        if not code.is_own(function):
            continue
        if _is_method_of_state(cached, app) or _takes_actor(function) or looks_up(function):
            refuse_new_code(
                f"{function.__qualname__} is cached, so it would miss changes until a restart",
                "Remove the cache",
                at=function,
            )


def looks_up(function: FunctionType) -> bool:
    """Return whether this function, or one that it names, gets actors from the state."""
    for each in reached_from([function]):
        if isinstance(each, FunctionType) and not LOOKUPS.isdisjoint(names_in(each.__code__)):
            for owner, name in DOTTED.findall(source_of(each)):
                if name in LOOKUPS and _is_actor(globals_of(each).get(owner)):
                    return True
    return False


def _is_actor(cls: object) -> bool:
    return isinstance(cls, type) and issubclass(cls, _native.ActorBase)


def _takes_actor(function: FunctionType) -> bool:
    hints = (each.annotation for each in signature_of(function).parameters.values())
    return any(
        _is_actor(globals_of(function).get(hint) if isinstance(hint, str) else hint)
        for hint in hints
    )


def _is_value(cls: type) -> bool:
    """Tell whether a class is frozen and compares by value, which makes an instance a complete key
    for a cache."""
    return is_record(cls) and is_frozen(cls) and cls.__eq__ is not object.__eq__


def _is_method_of_state(cached: object, app: DefinedApp) -> bool:
    """Return whether a cache is a member of a stored class that is not a frozen value."""
    return any(_is_member(cached, cls) for cls in filterfalse(_is_value, app.shapes.classes))


def _is_member(cached: object, cls: type) -> bool:
    members = (member for base in cls.__mro__ for member in members_of(base).values())
    return any(cached is (each.fget if isinstance(each, property) else each) for each in members)
