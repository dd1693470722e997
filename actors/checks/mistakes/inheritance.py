"""Refuses inheritance that would not work as it reads.

Each actor class has its own messages, keys and indexes, and shares none with its bases. These cases
cannot be made to work instead, since that would change the meaning of the code in existing logs.
"""

from itertools import combinations
from types import FunctionType
from typing import Any

import attrs

from ... import _native
from ...access.function_source import variables_of
from ...actor import Mark
from ...app_modules.lazy_imports import names_in
from ...fields.field_places import declaring_class, place_of_field
from ...indexes.indexes import Options
from ...plain.methods import function_of
from ...schema.routes import Route
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode
from ..reading.defined_app import DefinedApp
from .caches import LOOKUPS

INHERITED_OPTIONS = ("creates", "internal", "frees", "leaves")
"""The options that an override must not drop silently: without one, the method would still run, but
under other conditions."""
ADDRESSING = LOOKUPS | {"for_each", "ask", "query", "send"}
"""The names of the methods with which code finds the actors of a class, or sends them messages."""


def refuse_misleading_inheritance(app: DefinedApp, code: AppCode) -> None:
    """Check the classes that the App lists, and their methods."""
    for route in (app.commands | app.queries | app.timers).values():
        _check_override(route)
    classes = [actor.cls for actor in app.actor_types.values()]
    plain = [cls for cls in classes if issubclass(cls, _native.ActorBase)]
    _check_no_subclass_is_missed(plain, code)
    _check_unique_fields(plain)


# Methods


def _check_override(route: Route) -> None:
    """Check the method that handles one message, if several of its actor's bases have it."""
    cls = route.actor.cls
    name = route.method.name.rpartition(".")[2]
    functions = {base: function_of(vars(base)[name]) for base in cls.__mro__ if name in vars(base)}
    if len(functions) > 1:
        _check_options_are_kept(functions)
        _check_none_is_hidden(cls, name, functions)


def _check_options_are_kept(functions: dict[type, Any]) -> None:
    """Refuse an override whose decorator leaves out an inherited option. `functions` has the method
    of each class, the nearest first."""
    # A decorator such as `@command` records its options on the function, as a `Mark`.
    marked = [
        function
        for function in dict.fromkeys(functions.values())
        if hasattr(function, "__leftfold__")
    ]
    for override, overridden in combinations(marked, 2):
        mark: Mark = override.__leftfold__
        for option in INHERITED_OPTIONS:
            if getattr(overridden.__leftfold__, option) and _is_left_out(option, mark):
                refuse_new_code(
                    f"{override.__qualname__} overrides a method that has `{option}=True`, and its "
                    "decorator leaves that out",
                    f"Repeat the option, or remove the decorator to inherit it. If you mean to drop "
                    f"it, write `{option}=False`",
                    at=override,
                )


def _is_left_out(option: str, mark: Mark) -> bool:
    """Return whether a decorator omits an option that it could have. A timer has none of these
    options, and a method for clients cannot be internal."""
    is_for_clients = mark.web or mark.allow is not None
    if mark.kind == "on_timer" or (option == "internal" and is_for_clients):
        return False
    return getattr(mark, option) is None


def _check_none_is_hidden(cls: type, name: str, functions: dict[type, Any]) -> None:
    """Refuse an override that would never run. Each class has a copy of the methods that it
    inherits, and that copy can hide a later base's override, even from `super()`."""
    # Follow a call along the method resolution order, for as long as each function uses `super`. At
    # each step, `function` is what really runs. `definer` is the next class that has written the
    # method itself, whose function would run if no class had copies.
    bases = [*functions]
    for position, base in enumerate(bases):
        function = functions[base]
        definers = (later for later in bases[position:] if not _only_inherits(later, functions))
        definer = next(definers, base)
        if functions[definer] is not function:
            refuse_new_code(
                f"{cls.__qualname__}.{name} would not run {definer.__name__}.{name}, since an "
                "earlier base hides it",
                f"List {definer.__name__} first, or define {cls.__name__}.{name} and call "
                f"{definer.__name__}.{name}(self, ...) in it",
                at=cls,
            )
            return
        code = getattr(function, "__code__", None)
        if "super" not in getattr(code, "co_names", ()):
            return


def _only_inherits(cls: type, functions: dict[type, Any]) -> bool:
    """Return whether a class's method is just a copy of the method of one of its bases."""
    return any(functions[base] is functions[cls] for base in functions.keys() & cls.__mro__[1:])


# Classes


def _check_no_subclass_is_missed(classes: list[type], code: AppCode) -> None:
    """Refuse a lookup in a listed class that also has a listed subclass. A class stands for its own
    actors alone, so the lookup would miss the subclass's. The lookup cannot include them, because
    an app that runs a job for each class would then visit them twice."""
    listed = set(classes)
    for cls in classes:
        for base in filter(listed.__contains__, cls.__mro__[1:]):
            name = base.__name__
            askers = (function for function in code.functions if _addresses(function, base))
            if asker := next(askers, None):
                refuse_new_code(
                    f"The App lists both {name} and its subclass {cls.__name__}, whose actors "
                    f"{asker.__qualname__} would miss when it asks for those of {name}",
                    f"Move what they share into a base that the App does not list, and derive both "
                    f"{name} and {cls.__name__} from it",
                    at=cls,
                )


def _addresses(function: FunctionType, cls: type) -> bool:
    """Return whether a function may look up actors of this class, or send them a message."""
    names, variables = {*names_in(function.__code__)}, variables_of(function)
    named = (variables.get(name) for name in (*names, *function.__code__.co_freevars))
    return not names.isdisjoint(ADDRESSING) and any(each is cls for each in named)


def _check_unique_fields(classes: list[type]) -> None:
    """Refuse a unique index that two listed classes inherit from an actor class, since each class
    has its own index. A mixin's index is accepted: no lookup covers its classes together, so it
    promises nothing across them."""
    # The first listed class that has each unique index, by the index's declaring class and fields.
    first_heirs: dict[tuple[type, tuple[str, ...]], type] = {}
    for cls in classes:
        for base, fields in _unique_fields(cls):
            first = first_heirs.setdefault((base, fields), cls)
            if first is not cls and issubclass(base, _native.ActorBase):
                refuse_new_code(
                    f"{base.__name__} declares {' and '.join(fields)} as unique, but a "
                    f"{first.__name__} and a {cls.__name__} could have the same",
                    "Declare the index in each subclass, if that is enough. Otherwise, reserve each "
                    "value in an actor that has it as its key",
                    at=place_of_field(base, fields[0]),
                )


def _unique_fields(cls: type) -> list[tuple[type, tuple[str, ...]]]:
    """Return the fields of each unique index, with the nearest class that declares it."""
    owners: dict[tuple[str, ...], type] = {}
    for base in reversed(cls.__mro__):
        compounds = vars(base).get("__indexes__", ())
        owners |= {compound.fields: base for compound in compounds if compound.unique}
    for field in attrs.fields(cls):
        if (options := field.metadata.get(Options)) and options.is_unique:
            owners[field.name,] = declaring_class(cls, field.name)
    return [(base, fields) for fields, base in owners.items()]
