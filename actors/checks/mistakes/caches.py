"""Refuses a cached function whose arguments do not show when its result changes.

It would miss changes to the state until a restart, so the replicas would disagree.
"""

from itertools import filterfalse
from types import FunctionType

from ... import _native
from ...app_modules.class_scope import signature_of
from ...app_modules.lazy_imports import names_in
from ...app_modules.opaque_objects import globals_of, members_of
from ...codec.records import is_frozen, is_record
from ...graphs.kinds import attributes_named_by
from ...plain.mentions import reached_from
from ..notices.refusals import refuse_new_code
from ..reading.app_code import CONSTRUCTORS, DOTTED, AppCode, cached_among, source_of, syntax_of
from ..reading.declared_types import alternatives_of, hints_of
from ..reading.defined_app import DefinedApp
from ..reading.later_changes import changed_among
from ..reading.references import References
from ..reading.writes import writes_in

LOOKUPS = frozenset({"at", "all", "count", "exists", "find"})


def refuse_cached_state(app: DefinedApp, code: AppCode) -> None:
    """That is a method of something mutable, or a function that takes such a thing or looks up actors."""
    # In an app with open places, cached_results.py drops what a function has cached for a record.
    records = () if app.shapes.has_open_places else filterfalse(_is_value, app.shapes.classes)
    stored = [*code.stored_models, *records]
    for function, cached in cached_among(code.reached).items():
        if not code.is_own(function):
            continue
        reads_actor = _takes_actor(function) or looks_up(function)
        reads_object = _is_method_of_state(cached, app, code) or _reads_changes(
            cached, function, stored, code
        )
        if reads_actor or reads_object:
            refuse_new_code(
                f"{function.__qualname__} is cached, so it would miss changes until a restart",
                "Remove the cache",
                at=function,
            )


def looks_up(function: FunctionType) -> bool:
    """Whether this function, or one that it names, gets actors from the state."""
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
    """A frozen object that compares by value is a complete key for a cache."""
    return is_record(cls) and is_frozen(cls) and cls.__eq__ is not object.__eq__


def _is_method_of_state(cached: object, app: DefinedApp, code: AppCode) -> bool:
    models = (cls for cls in code.stored_models if _changes_itself(cls, code))
    classes = filterfalse(_is_value, (*app.shapes.classes, *models))
    return any(_is_member(cached, cls) for cls in classes)


def _is_member(cached: object, cls: type) -> bool:
    members = (member for base in cls.__mro__ for member in members_of(base).values())
    return any(cached is (each.fget if isinstance(each, property) else each) for each in members)


def _reads_changes(
    cached: object, function: FunctionType, stored: list[type], code: AppCode
) -> bool:
    """Whether it gets a stored object, of which it may read an attribute that other code changes."""
    hints = (hint for name, hint in hints_of(function).items() if name != "return")
    taken = [each for hint in hints for each in alternatives_of(hint)]
    for cls in stored:
        if cls in taken or _is_member(cached, cls):
            names = _names_used_by(function, cls, code) & attributes_named_by(cls)
            if changed_among(names, cls, code):
                return True
    return False


def _names_used_by(function: FunctionType, cls: type, code: AppCode) -> set[str]:
    """With those of the methods and properties of a class that it names, at any remove."""
    methods = [each for each in code.functions if code.owners.get(each) in cls.__mro__]
    names = {*names_in(function.__code__)}
    while named := [each for each in methods if each.__name__ in names]:
        methods = [each for each in methods if each not in named]
        names.update(name for each in named for name in names_in(each.__code__))
    return names


def _changes_itself(cls: type, code: AppCode) -> bool:
    """Whether a method other than a constructor writes to its object."""
    for method in code.functions:
        is_later = code.owners.get(method) in cls.__mro__ and method.__name__ not in CONSTRUCTORS
        if is_later and (definition := syntax_of(method)):
            references = References(method, definition, code)
            if any(references.path_from_self(each.target) for each in writes_in(definition)):
                return True
    return False
