"""Messages: typed values with a stable number or name, checked when the class is defined.

    @message(id=1)
    class Deposit(Command["Balance"]):
        account: str
        cents: int

`@message` makes an attrs class with slots. Type checkers see it as frozen. At run time it is not,
because a frozen attrs class takes twice as long to construct, and whatever leaves a handler is
encoded at that moment anyway.

On the wire a message is its id, its version, and a msgpack map of its fields. A field that is added
later needs a default. For any other change, increase the version and say how older versions are
read (versions.py). The App knows which actor takes a message.

The file has the decorators `@message` and `@event`, then `make_message` with its helpers, and last
the functions that read what those have recorded on a class.
"""

import dataclasses
import inspect
from collections.abc import Callable, Iterable
from operator import eq
from reprlib import recursive_repr
from types import FunctionType
from typing import Any, Generic, TypeVar, cast, dataclass_transform, overload

import attrs

from . import _native
from .access import Allow, guard_of
from .checks.notices.refusals import all_at_once
from .codec.message_codec import FIELDS_MAX
from .codec.records import is_model
from .errors import DefinitionError
from .fields.annotations import PLAIN, prepare_annotations
from .fields.default_values import with_own_defaults
from .fields.field_rules import check_body, check_fields, check_types
from .versions import Versions, check_version, first_version_of, versions_of

Reply_co = TypeVar("Reply_co", covariant=True)
C = TypeVar("C", bound=type)

ID_MAX = 65_535


class Command(_native.Message, Generic[Reply_co]):
    """The base class of commands and queries.

    The type parameter is the reply: a message class, a union of several, or None.

        @message(id=1)
        class Balance:
            cents: int

        @message(id=2)
        class Deposit(Command[Balance]):
            cents: int
    """

    __slots__ = ()


@overload
def message(cls: C, /) -> C: ...
@overload
def message(
    *, id: int | None = None, version: int = 0, oldest: int = 0, was: str | Iterable[str] = ()
) -> Callable[[C], C]: ...
@dataclass_transform(frozen_default=True, field_specifiers=(attrs.field, dataclasses.field))
def message(
    cls: Any = None,
    /,
    *,
    id: int | None = None,
    version: int = 0,
    oldest: int = 0,
    was: str | Iterable[str] = (),
) -> Any:
    """Declare a message class: a command, a query, a reply or an event.

    - `id`: a number from 1 to 65535, which must never change. Without an id, the message is
      identified by its class name, and `was` gives the former name after a rename.
    - `version`: the version of its fields. Increase it by one when you add an `@upcast` method, to
      convert older messages. A field that is renamed, widened, or added with a default needs no new
      version.
    - `oldest`: the oldest version that can still be read.

    Update the cluster before its clients. The exception is a new `version` of a reply or an event:
    no client can read a newer version than its own, so update the clients first.

        @message(id=3)
        class Bid(Command[None]):
            cents: int
    """
    decorate = message_decorator(id, version, oldest, was, takes_models=False)
    return decorate if cls is None else decorate(cls)


def message_decorator(
    id: int | None, version: int, oldest: int, was: str | Iterable[str], *, takes_models: bool
) -> Callable[[type], Any]:
    """Make the decorator that `@message`, `@event` and `@effect` have in common."""
    check_id(id, "@message(")
    check_version(version, oldest, f"@message(id={id}, ")

    def decorate(cls: type) -> type:
        # A class with an id needs names only if it has former ones.
        names = (cls.__name__, *former_names(was)) if id is None or was else ()
        make = _mark_model if takes_models and is_model(cls) else make_message
        return make(cls, id, names, version, oldest)

    return decorate


@overload
def event(cls: C, /) -> C: ...
@overload
def event(
    *,
    web: bool = False,
    allow: Allow | None = None,
    needs_key: bool | None = None,
    was: str | Iterable[str] = (),
    id: int | None = None,
    version: int = 0,
    oldest: int = 0,
) -> Callable[[C], C]: ...
@dataclass_transform(frozen_default=True, field_specifiers=(attrs.field, dataclasses.field))
def event(
    cls: Any = None,
    /,
    *,
    web: bool = False,
    allow: Allow | None = None,
    needs_key: bool | None = None,
    was: str | Iterable[str] = (),
    id: int | None = None,
    version: int = 0,
    oldest: int = 0,
) -> Any:
    """Declare an event class, which may be a pydantic model. Any `Actor` of the app may emit it.

        @event
        class Sold:
            cents: int

    - `web`: lets browsers subscribe to the event. It reaches the callers whom the emitting class
      admits, by its `allow=` or its @audience method. If that class's code does not mention the
      event, it needs its own `allow`, or `to=`.
    - `allow`: who receives it, in place of that rule of its class. It works as for `Actor`, so a
      function gets the actor that emits the event. Only `to=` overrides it.
    - `needs_key`: whether a browser must specify an actor's key to subscribe. With False, it can
      subscribe to a whole actor class and see the keys. An event for all users must set this.

    The other options are those of `@message`.
    """

    def decorate(cls: Any) -> Any:
        defined = message_decorator(id, version, oldest, was, takes_models=True)(cls)
        defined.__event__, defined.__web__ = True, web
        defined.__needs_key__ = needs_key
        # The key type here is provisional: the App checks the guard against the keys of each actor
        # that emits the event.
        defined.__event_guard__ = guard_of(allow, cls.__qualname__, str)
        return defined

    return decorate if cls is None else decorate(cls)


def is_event(value: object) -> bool:
    """Return whether the value is a class with `@event`."""
    return issubclass(type(value), type) and bool(vars(cast(type, value)).get("__event__"))


def needs_key(cls: type) -> bool | None:
    """Return the option `needs_key` of an event, or None if its author has not set it."""
    return getattr(cls, "__needs_key__", None)


def check_id(id: object, where: str) -> None:
    """Refuse an invalid id. `where` is for the error message."""
    if id is not None and (type(id) is not int or not 1 <= id <= ID_MAX):
        raise DefinitionError(f"{where}id={id!r}): the id is an integer from 1 to {ID_MAX}")


def former_names(was: str | Iterable[str]) -> tuple[str, ...]:
    """Turn the value of a `was=` option into a tuple of names."""
    return (was,) if isinstance(was, str) else tuple(was)


@all_at_once()
def make_message(
    cls: C,
    id: int | None,
    names: tuple[str, ...],
    version: int = 0,
    oldest: int = 0,
    *,
    checks_types: bool = True,
    is_implicit: bool = False,
) -> C:
    """Turn a class into a message class. It has an id, or names (the current one first), or both.

    An *implicit* class is one that leftfold has written, for the arguments or the reply of a
    method. An app may have thousands of them. To save time at import, they share one set of methods
    where attrs would compile new ones for each, and they skip the checks that they cannot fail.

    A class that has nothing but fields gets no `__init__`: C constructs its instances.
    """
    check_body(cls, "message")
    _check_inherits_no_message(cls)
    is_built_in_c = _has_fields_only(cls)
    has_own_init = is_implicit and "__init__" in vars(cls)
    source_class = _with_native_base(cls) if is_built_in_c else cls
    defined = attrs.define(
        init=not is_built_in_c and not has_own_init,
        slots=True,
        auto_attribs=True,
        on_setattr=attrs.setters.NO_OP,
        eq=not is_implicit,
        repr=not is_implicit,
        unsafe_hash=not is_implicit,
        weakref_slot=False,
        field_transformer=with_own_defaults,
    )(source_class)
    if is_implicit:
        _share_methods(defined)
    if is_built_in_c:
        _set_by_position(defined)
    defined.__message_id__, defined.__message_names__ = id, names  # type: ignore[attr-defined]
    if not checks_types:
        prepare_annotations(defined)
    elif not (is_implicit and _has_plain_fields(defined)):
        check_fields(defined, defined.__qualname__)
        check_types(defined)
    versions = first_version_of(defined) if is_implicit else versions_of(defined, version, oldest)
    defined.__versions__ = versions  # type: ignore[attr-defined]
    return defined


@all_at_once()
def _mark_model(cls: Any, id: int | None, names: tuple[str, ...], version: int, oldest: int) -> Any:
    """Mark a pydantic model as a message. It stays the class that it is (fields/models.py)."""
    if is_message(cls):
        raise DefinitionError(f"{cls.__qualname__} is an event or an effect already")
    _check_inherits_no_message(cls)
    cls.__message_id__, cls.__message_names__ = id, names
    check_types(cls)
    cls.__versions__ = versions_of(cls, version, oldest)
    return cls


def _check_inherits_no_message(cls: type) -> None:
    for base in filter(is_message, cls.__mro__[1:]):
        remedy = "put shared fields into an attrs class and use it as a field"
        if is_model(cls):
            remedy = "derive both from a model without a decorator"
        raise DefinitionError(
            f"{cls.__qualname__} inherits from the message {base.__qualname__}; messages do "
            f"not inherit: {remedy}"
        )


def _has_plain_fields(cls: type) -> bool:
    """Return whether msgspec takes the type and the name of each field as they are."""
    return all(
        field.type in PLAIN and field.name.isascii() and not field.name.startswith("_")
        for field in attrs.fields(cls)
    )


def _share_methods(cls: Any) -> None:
    cls.__eq__ = _are_equal
    cls.__hash__ = _hash
    cls.__repr__ = _repr


def _compared_values(message: Any) -> list[object]:
    return [getattr(message, field.name) for field in message.__attrs_attrs__ if field.eq]


def _are_equal(message: object, other: object) -> Any:
    if other.__class__ is not message.__class__:
        return NotImplemented
    return all(map(eq, _compared_values(message), _compared_values(other)))


def _hash(message: object) -> int:
    """Hash a message exactly as attrs would, since a handler can see the hash."""
    cls = type(message)
    of_class = hash(f"<attrs generated hash {cls.__module__}.{cls.__qualname__}>")
    return hash((of_class, *_compared_values(message)))


@recursive_repr()
def _repr(message: Any) -> str:
    names = (field.name for field in message.__attrs_attrs__ if field.repr)
    fields = ", ".join(f"{name}={getattr(message, name)!r}" for name in names)
    return f"{message.__class__.__qualname__}({fields})"


def box_of(request: type, hint: object) -> type:
    """Create the *box* for a request's reply: a message class whose one field, `value`, carries a
    reply that is not itself a message with an id, such as an int."""
    body = {"__module__": request.__module__, "__annotations__": {"value": hint}, "__boxed__": True}
    names = tuple(f"{name}:reply" for name in message_names(request))
    return make_message(type(names[0], (_native.Message,), body), None, names, is_implicit=True)


def is_boxed(cls: type) -> bool:
    """Return whether `box_of` has made this class. Programs see only the value inside a box."""
    return "__boxed__" in vars(cls)


def is_implicit(cls: type) -> bool:
    """Return whether leftfold has written this class, for the arguments or the reply of a
    method."""
    # Only implicit classes get the shared `_repr`.
    return is_boxed(cls) or cls.__dict__.get("__repr__") is _repr


def _has_fields_only(cls: type) -> bool:
    """Return whether the class has only fields, so that none of its own code runs when an instance
    is created. C then constructs its instances (message_base.c)."""
    return (
        type(cls) is type
        and cls.__bases__ in ((object,), (Command,), (_native.Message,))
        and not any(
            isinstance(value, (FunctionType, classmethod, staticmethod, property))
            for name, value in vars(cls).items()
            if not name.startswith("__annotate")  # Python's own function for the annotations.
        )
    )


def _with_native_base(cls: C) -> C:
    """Return the class, or a copy of it, with the base class in C that constructs instances."""
    if cls.__bases__ == (_native.Message,):
        return cls
    bases = (Command, _native.Arguments) if cls.__bases__ == (Command,) else (_native.Message,)
    namespace = {k: v for k, v in vars(cls).items() if k not in ("__dict__", "__weakref__")}
    namespace["__qualname__"] = cls.__qualname__
    return cast(C, type(cls.__name__, bases, namespace))


class _Signature:
    """A descriptor for the signature of a class that C constructs. It computes the signature on
    demand, since few are ever asked for."""

    def __get__(self, instance: object, cls: Any) -> inspect.Signature:
        signature = inspect.signature(cls.__attrs_init__)
        return signature.replace(parameters=[*signature.parameters.values()][1:])


def _set_by_position(cls: Any) -> None:
    """Let C construct a class by storing its positional arguments in the fields, if the class is
    simple enough. Give it the signature and the error texts of a constructor from attrs."""
    attrs_init = cls.__attrs_init__
    attrs_init.__qualname__ = f"{cls.__qualname__}.__init__"  # The name that its errors show.
    cls.__signature__ = _Signature()
    cls.__argument_names__ = tuple(field.alias for field in in_constructor_order(cls))
    fields = attrs.fields(cls)
    if len(fields) <= FIELDS_MAX and not any(field.kw_only or field.validator for field in fields):
        _native.set_by_position(cls, tuple(field.name for field in fields))


def in_constructor_order(cls: type) -> list[attrs.Attribute[Any]]:
    """Return the fields of a message class, beginning with those that can be passed by position."""
    return sorted(attrs.fields(cls), key=lambda field: field.kw_only or not field.init)


def message_id(cls: type) -> int | None:
    """Return the id that the app gave a message class. Return None for a message that has only a
    name, and for any other class. `App.id_of` knows the id of every message."""
    id: Any = vars(cls).get("__message_id__")
    return id


def is_message(cls: type) -> bool:
    """Return whether this is a message class, with an id or with a name."""
    return "__message_id__" in vars(cls)


def message_names(cls: type) -> tuple[str, ...]:
    """Return the name under which a log assigns the class's id, and then its former names. The
    tuple is empty if the class has only an id."""
    return vars(cls).get("__message_names__", ())


def message_class(target: Any) -> type:
    """Return the message class of a plain method such as `Account.deposit`. A class is returned as
    it is."""
    return target.message if isinstance(target, _native.Method) else target


def as_inherited(message: Any, actor: type) -> Any:
    """Convert the message of a base class's method to the message of the same method in `actor`.
    Each actor class has its own message classes, even for the methods that it inherits. Any other
    message is returned as it is."""
    owner, name = getattr(message, "__method__", (None, ""))
    method = getattr(actor, name, None) if owner in actor.__mro__[1:] else None
    if not isinstance(method, _native.Method):
        return message
    fields = attrs.fields(message.__class__)
    return method.message(**{field.alias: getattr(message, field.name) for field in fields})


def note_key(cls: Any, key: type, actor: str) -> None:
    """Record on a message class that this actor takes it, and the type of the actor's keys."""
    cls.__keys__ = {**keys_of(cls), key: actor}


def keys_of(cls: type) -> dict[type, str]:
    """Map each type of key that this message may be sent to, to the name of an actor with such
    keys. The dict is empty in a process that has imported no actor class that takes the message."""
    return vars(cls).get("__keys__", {})


def message_versions(cls: type) -> Versions:
    """Return the versions of a message class."""
    versions = vars(cls).get("__versions__")
    assert isinstance(versions, Versions), f"{cls!r} is not a message"
    return versions


def message_version(cls: type) -> int:
    """Return the version with which a message of this class is written."""
    return message_versions(cls).current
