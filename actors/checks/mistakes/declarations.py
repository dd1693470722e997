"""Refuses hooks, constructors and defaults that are declared, and would not take effect.

A *hook* is a method such as `__post_init__`, and a *page* is a web client. A *route* links a
message class to the method that handles it, and to the classes of its replies. The mistakes are:

- a hook under the name that the other library, attrs or dataclasses, would call (`_check_hook`);
- an `index()` that nothing would build (`_check_indexes_take_effect`);
- an argument whose constructor a decoder could not call (`_check_constructor`);
- a default that does not fit its type, or would lose its class (`_check_defaults_...`);
- a feature of pydantic that leftfold ignores, or a secret that pages get (pydantic_features.py);
- a FIX message that does not say which tags it ignores (`_check_ignored_tags`).
"""

import dis
from collections.abc import Iterator
from types import FunctionType
from typing import Any, cast, get_type_hints

import attrs
from msgspec import inspect

from ... import _native
from ...codec.field_types import has_only_scalars
from ...codec.records import HOOKS, holds_models, is_pydantic_field, is_record
from ...declared.conversion import converter, has_own_behavior
from ...fields.constraints import all_members
from ...fields.constructors import class_of, constructor_of, needs_constructors
from ...fields.default_values import defaults_of
from ...fields.field_places import place_of_field
from ...indexes.indexes import Options
from ...protocol.plain_text import shown
from ..notices.refusals import refuse_new_code
from ..reading.defined_app import DefinedApp
from .pydantic_features import Role, exposed_secrets, ignored_features, stray_decorators

ATTRS_FIELDS: tuple[type, ...] = cast(Any, (attrs.Attribute, type(attrs.field())))
"""The classes of a field of attrs: in a finished class, and as `attrs.field()` returns it."""


def refuse_idle_declarations(app: DefinedApp) -> None:
    """Check the actors and the messages, and all classes inside them."""
    routes = (app.commands | app.queries | app.timers).values()
    requests = {route.message for route in (app.commands | app.queries).values()}
    # The message classes that leftfold generates for a method have no source of their own, so their
    # errors point to the method. Only a method with ordinary arguments (`as_handler`) has such
    # classes: its message has `__returns__`, and the wrapper around its result has `__boxed__`.
    method_of_generated: dict[type, object] = {
        cls: route.method.function
        for route in routes
        if route.method.as_handler
        for cls in (route.message, *route.replies)
        if "__returns__" in vars(cls) or "__boxed__" in vars(cls)
    }
    checked = set[type]()
    for actor in app.actor_types.values():
        _check_class(actor.cls, Role.STATE, actor.cls, checked)
    for cls in app.messages.values():
        role = Role.REQUEST if cls in requests else Role.OUTPUT
        _check_class(cls, role, method_of_generated.get(cls, cls), checked)
        _check_defaults_fit(cls, method_of_generated.get(cls))
    for cls in filter(holds_models, _sent_to_pages(app)):
        for problem, remedy in exposed_secrets(inspect.type_info(cls)):
            refuse_new_code(problem, remedy, at=method_of_generated.get(cls, cls))
    for cls in app.shapes.classes:
        _check_defaults_keep_their_class(cls, app)
    for route in app.commands.values():
        _check_ignored_tags(route.method.function)


def _sent_to_pages(app: DefinedApp) -> Iterator[type]:
    """Yield the classes of the replies and events that web pages get."""
    routes = {route.message: route for route in (app.commands | app.queries).values()}
    for cls in app.web:
        yield from routes[cls].replies if cls in routes else (cls,)
    for actor in app.actor_types.values():
        yield from actor.shared.withheld_from_pages


def _check_ignored_tags(function: Any) -> None:
    """Refuse a FIX message that does not say which tags it ignores. This check is not in
    actors/fix/, since other releases load those sources from the log."""
    layout: Any = getattr(function, "__fix__", None)
    if layout is not None and not layout.declares_ignores:
        refuse_new_code(
            f"{function.__qualname__} would run without the FIX tags that {layout.cls.__qualname__} "
            "does not declare, such as an order's stop price",
            "List the harmless ones, as in `@fix.message(..., ignores=[21, 60])`, or pass "
            "`ignores=None` to skip them all",
            at=function.__handler__,
        )


def _attrs_fields(cls: type) -> tuple[attrs.Attribute[Any], ...]:
    """Return the fields of an attrs class. A pydantic model has none, and checks its own
    defaults."""
    return attrs.fields(cls) if attrs.has(cls) else ()


def _check_class(cls: type, role: Role, at: object, checked: set[type]) -> None:
    """Check a class and the classes that it holds, which are added to `checked`. `at` is where the
    author has written the class."""
    classes = [cls]
    has_field_as_default = any(is_pydantic_field(field.default) for field in _attrs_fields(cls))
    # A class with only scalar fields holds no other class, and uses no feature of pydantic.
    is_flat = has_only_scalars(cls) and not has_field_as_default
    is_generated = not isinstance(at, type)  # `at` is then the method that it was generated for.
    if is_flat and is_generated:  # A generated class has no hooks either.
        return
    if not is_flat:  # msgspec takes long to describe a class.
        info = inspect.type_info(cls)
        classes = [*filter(None, (class_of(member.info) for member in all_members(info)))]
        for problem, remedy in ignored_features(info, role):
            refuse_new_code(problem, remedy, at=at)
    unchecked = [held for held in dict.fromkeys(classes) if held not in checked]
    checked.update(unchecked)
    for held in unchecked:
        _check_indexes_take_effect(held)
    for record in filter(is_record, unchecked):
        _check_hook(record)
        for problem, remedy in stray_decorators(record):
            refuse_new_code(problem, remedy, at=record)
    if role is Role.REQUEST:
        for argument_class in classes[1:]:  # The first class is the request itself.
            _check_constructor(argument_class)


def _check_hook(cls: type) -> None:
    """Refuse a hook with the wrong name: attrs calls only `__attrs_post_init__`, and dataclasses
    only `__post_init__`."""
    called_name, ignored_name = HOOKS if attrs.has(cls) else reversed(HOOKS)
    hook = getattr(cls, ignored_name, None)
    if hook is None or hasattr(cls, called_name):
        return
    hook = getattr(hook, "written", hook)  # Unwrap a hook that leftfold has wrapped.
    # An actor's hook runs after each command under either name. That is enough for a hook that only
    # checks, and assigns nothing.
    if issubclass(cls, _native.ActorBase) and not _assigns_attribute(hook):
        return
    refuse_new_code(
        f"{cls.__qualname__}.{ignored_name} would not run when an instance is created",
        f"Rename it to {called_name}",
        at=hook,
    )


def _check_indexes_take_effect(cls: type) -> None:
    """Refuse an `index()` that would be ignored. Only an actor's own fields are indexed, and only
    if `index()` is their default."""
    for name, hint in get_type_hints(cls, include_extras=True).items():
        if any(map(_is_index, getattr(hint, "__metadata__", ()))):
            remedy = f"Write it as the default of an Actor's field: `{name}: ... = index(...)`"
        elif "__actor__" not in vars(cls) and _is_index(_declared_default(cls, name)):
            remedy = "Move the field to the actor, or make this class an actor"
        else:
            continue
        refuse_new_code(
            f"{cls.__qualname__}.{name} has an index() that would be ignored",
            remedy,
            at=place_of_field(cls, name),
        )


def _declared_default(cls: Any, name: str) -> object:
    """Return what an `index()` as this field's default would have become: the field itself in an
    attrs class, and the field's default in a dataclass or a NamedTuple."""
    if attrs.has(cls):
        return attrs.fields_dict(cls).get(name)
    if field := getattr(cls, "__dataclass_fields__", {}).get(name):
        return field.default
    return getattr(cls, "_field_defaults", {}).get(name)


def _is_index(declared: Any) -> bool:
    """Return whether this comes from `index()`, which makes an attrs field with `Options`."""
    return type(declared) in ATTRS_FIELDS and Options in declared.metadata


def _assigns_attribute(function: object) -> bool:
    steps = dis.get_instructions(function) if isinstance(function, FunctionType) else ()
    return any(step.opname == "STORE_ATTR" for step in steps)


def _check_constructor(cls: type) -> None:
    if needs_constructors(cls) and constructor_of(cls) is None:
        refuse_new_code(
            f"{cls.__qualname__} is an argument, and cannot be called with its fields. Pages, HTTP "
            "and imports would skip its constructor, and could set every field",
            "Name its parameters after its fields, and make a class method for any other way to "
            "build it",
            at=cls,
        )


def _check_defaults_fit(message: type, method: object) -> None:
    """Refuse a default that does not fit its type, such as `note: str = None`, unless a hook may
    replace it."""
    if any(hasattr(message, hook) for hook in HOOKS):
        return
    for name, default in _suspect_defaults(message):
        try:
            converter(get_type_hints(message)[name], is_state=False)(default)
        except TypeError:
            remedy = "Add `| None` to its type" if default is None else "Change one of the two"
            refuse_new_code(
                f"The default of `{name}` in {message.__qualname__} is {shown(default)}, which does "
                "not fit its type",
                remedy,
                at=method or place_of_field(message, name),
            )


def _suspect_defaults(cls: type) -> Iterator[tuple[str, Any]]:
    """Yield the names and defaults that are worth checking: those of attrs that are not exactly of
    their field's type, and all that `defaults_of` knows without running the app's code."""
    for field in _attrs_fields(cls):
        default: Any = field.default
        is_value = default is not attrs.NOTHING and not hasattr(default, "factory")
        if is_value and default.__class__ is not field.type and not is_pydantic_field(default):
            yield field.name, default
    yield from defaults_of(cls).items()


def _check_defaults_keep_their_class(cls: type, app: DefinedApp) -> None:
    """Refuse a default whose class its field would not keep, such as
    `counts: dict[str, int] = defaultdict(int)`."""
    for name, default in defaults_of(cls).items():
        if has_own_behavior(default) and not app.shapes.declares(cls, name, default):
            kind = type(default).__name__
            refuse_new_code(
                f"The default of {cls.__qualname__}.{name} is a {kind}, which its type would not keep",
                f"Declare a {kind}, or write a default of the declared type",
                at=place_of_field(cls, name),
            )
