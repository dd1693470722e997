"""Actors whose methods take message classes. The more common *plain* actors, whose methods take
ordinary arguments (plain/), are translated into this form.

    @actor(id=1, key=str, emits=(Deposited,))
    class Account:
        cents: int = 0

        @handler
        def deposit(self, command: Deposit, context: Context) -> Balance: ...
        @query
        def balance(self, query: BalanceOf) -> Balance: ...
        @on_timer
        def expire(self, timer: Expire, context: Context) -> None: ...

There is one actor for each key. The first command for a key creates it, with the defaults of its
fields. All rules are checked when the class is defined, and each error says how to fix it. A nested
state object is an attrs class, defined with `attrs.define`, or with `@state`, which is the same
with faster assignment.

When the fields change, versions.py says how state that an older version wrote is read. The App
(app.py) finds the actor for a message, and the machine runs it.

Declaring takes two steps. A method's decorator, such as `handler` or `on_timer`, only records a
`Mark` on the function. The class's decorator, `actor`, then builds the attrs class
(`define_actor`), checks each marked function and describes it as a `Method` (`checked_method`), and
stores the result on the class as a `Declaration`. Plain actors use those two functions too.
"""

import dataclasses
import inspect
import sys
from collections.abc import Callable
from functools import cached_property
from types import FunctionType
from typing import Any, Literal, TypeVar, dataclass_transform, overload
from uuid import UUID

import attrs

from .access import Allow, Guard, guard_of, set_class_guard
from .access.private_events import AudienceOption, set_audience_option
from .app_modules.class_scope import referent, signature_of
from .checks.notices.refusals import all_at_once, going_on, refuse_new_code
from .codec.message_codec import row_codec
from .determinism.handler_code import check_factories, check_method
from .effect import is_effect
from .errors import DefinitionError
from .fields.aliases import without_alias
from .fields.default_values import with_own_defaults
from .fields.field_rules import check_body, check_fields, check_types
from .message import check_id, is_message, message_class, note_key
from .versions import Versions, check_version, upcasters, versions_of

C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., object])
Transform = Callable[[type, list[Any]], list[Any]]
"""A function that takes a class and the fields that attrs has found in it, and returns the fields
that the class is to have."""
Kind = Literal["handler", "query", "on_timer", "on_result", "on_returned"]
KEY_CLASSES, KEY_RULE = (str, int, bytes, UUID), "the key is a UUID, str, int or bytes"
RESULT_KINDS = ("on_result", "on_returned")
"""The kinds of method that receive the outcome of an effect or a post, together with its
message."""
PARAMETERS: dict[Kind, tuple[tuple[int, ...], str]] = {
    "handler": ((3,), "(self, message, context)"),
    "query": ((2, 3), "(self, query)"),
    "on_timer": ((3,), "(self, message, context)"),
    "on_result": ((4,), "(self, effect, result, context)"),
    "on_returned": ((4,), "(self, command, returned, context)"),
}
"""For each kind of method, the numbers of parameters that it may have, and the signature that an
error shows."""


@attrs.frozen
class Mark:
    """The options that `@handler` and the other decorators record on a method, as
    `__leftfold__`."""

    kind: Kind
    internal: bool | None
    """None if the decorator has left this option out. The same holds for `creates`, `frees` and
    `leaves`."""
    is_plain: bool | None = False
    """Whether the method's arguments are the message's fields (plain/methods.py). None means that
    this is inferred."""
    web: bool = False
    was: tuple[str, ...] = ()
    """The former names of a renamed method."""
    id: int | None = None
    message: type | None = None
    """The message class that the method takes, if no annotation can name it."""
    creates: bool | None = False
    allow: Allow | None = None
    frees: bool | None = False
    leaves: bool | None = False


@attrs.frozen
class Method:
    """One checked method of an actor class."""

    kind: Kind
    internal: bool
    message: type
    function: Callable[..., object]
    takes_context: bool
    name: str
    as_handler: Callable[[Method], Callable[[Any, Any, Any], Any]] | None = None
    """For a plain method, a factory of the function that the machine calls with the actor, the
    message and the context."""
    creates: bool = attrs.field(default=False, repr=False)
    """Whether the method is a `@command(creates=True)`."""
    guard: Guard | None = attrs.field(default=None, repr=False)
    """The method's own `allow=`."""
    frees: bool = attrs.field(default=False, repr=False)
    """Whether a leader accepts this command even while memory is full."""
    leaves: bool = attrs.field(default=False, repr=False)
    """Whether this is a command that runs when a user has left a page (`leaves=True`)."""

    @cached_property
    def handler(self) -> Callable[[Any, Any, Any], Any]:
        """The function that `as_handler` builds. That analyses the method's types, so it is done
        once, and all machines share the result."""
        assert self.as_handler is not None
        return self.as_handler(self)


@attrs.frozen
class Declaration:
    """What `@actor` knows about its class, stored on the class as `__actor__`."""

    id: int | None
    key: type
    emits: tuple[type, ...]
    methods: tuple[Method, ...]
    versions: Versions
    names: tuple[str, ...] = ()
    """For a plain actor: the name under which a log assigns its id, then its former names."""


@overload
def handler(method: F, /) -> F: ...
@overload
def handler(
    *, internal: bool = False, allow: Allow | None = None, frees: bool = False, leaves: bool = False
) -> Callable[[F], F]: ...
def handler(
    method: Any = None,
    /,
    *,
    internal: bool | None = None,
    allow: Allow | None = None,
    frees: bool | None = None,
    leaves: bool | None = None,
) -> Any:
    """Mark a method that handles a message class: `(self, command, context) -> reply`.

    With `internal=True`, only other actors may send the message; a client gets `UnknownMessage`.
    `allow`, `frees` and `leaves` work as in `@command`.

        @message(id=1)
        class Reset(Command[None]):
            pass

        @actor(id=1, key=str)
        class Counter:
            count: int = 0

            @handler
            def reset(self, command: Reset, context: Context) -> None:
                self.count = 0
    """

    def decorate(function: Any) -> Any:
        function.__leftfold__ = Mark("handler", internal, allow=allow, frees=frees, leaves=leaves)
        return function

    return decorate if method is None else decorate(method)


def query(method: F, /) -> F:
    """Mark a query, as `leftfold.query` (plain/methods.py) does without options. It stays here
    because the sources in existing logs import it from this module."""
    method.__leftfold__ = Mark("query", False, None)  # type: ignore[attr-defined]
    return method


@overload
def on_timer(method: F, /) -> F: ...
@overload
def on_timer(*, frees: bool = False) -> Callable[[F], F]: ...
def on_timer(method: Any = None, /, *, frees: bool = False) -> Any:
    """Mark a method that runs when a timer is due: `(self, message, context) -> None`.

        @message(id=1)
        class Close:
            pass

        @actor(id=1, key=str)
        class Lot:
            is_open: bool = True

            @on_timer
            def close(self, timer: Close, context: Context) -> None:
                self.is_open = False

    A plain actor uses `@timer` instead, which explains `frees`.
    """

    def decorate(function: Any) -> Any:
        function.__leftfold__ = Mark("on_timer", False, frees=frees)
        return function

    return decorate if method is None else decorate(method)


def on_result(method: F, /) -> F:
    """Mark a method that receives an effect's result, or `GaveUp`. It takes `(self, effect,
    result)` and returns None. In an `@actor` class, it also takes `context`.

    ```python
    class User(Actor[str]):
        is_notified: bool = False

        @on_result
        def sent(self, mail: SendMail, result: str | GaveUp) -> None:
            self.is_notified = isinstance(result, str)
    ```
    """
    if _is_standalone(method):
        refuse_new_code(
            f"{method.__name__} would get no result, since it is not a method",
            "Move it into the class of the actor that starts the effect",
            at=method,
        )
    method.__leftfold__ = Mark("on_result", True)  # type: ignore[attr-defined]
    return method


def _is_standalone(function: object) -> bool:
    """Return whether this is a function at the top of a module that does not take `self`."""
    if not isinstance(function, FunctionType) or "." in function.__qualname__:
        return False
    return function.__code__.co_varnames[:1] != ("self",)


def on_returned(method: F, /) -> F:
    """Mark a method that handles a bounced cross-shard command: `(self, command, returned, context)
    -> None`.

    ```python
    @message(id=1)
    class Credit(Command[None]):
        cents: int

    @actor(id=1, key=str)
    class Payer:
        cents: int = 0

        @on_returned
        def refund(self, command: Credit, returned: Returned, context: Context) -> None:
            self.cents += command.cents
    ```
    """
    method.__leftfold__ = Mark("on_returned", True)  # type: ignore[attr-defined]
    return method


def returned(posted: object, /) -> Callable[[F], F]:
    """Mark a method that handles a bounce: a cross-shard command that the other cluster did not
    execute. For message classes, see `@on_returned`.

        class Payer(Actor[str]):
            cents: int = 0

            @returned(Account.deposit)
            def refund(self, command: Any, returned: Returned) -> None:
                self.cents += command.cents

    If the command is defined earlier in the same class, write `@returned(deposit)`.
    """
    if isinstance(posted, FunctionType) and "__leftfold__" not in vars(posted):
        refuse_new_code(
            f"@returned needs a command, and got {posted.__qualname__}",
            "Name the command that is posted, as in `@returned(Account.deposit)`",
        )

    def decorate(method: Any) -> Any:
        method.__leftfold__ = Mark("on_returned", True, message=message_class(posted))
        return method

    return decorate


@dataclass_transform(field_specifiers=(attrs.field, dataclasses.field))
def state(cls: C, /) -> C:
    """Declare a class for objects nested in an actor's state, with the same field rules as an
    actor.

    ```python
    @state
    class Seat:
        holder: str = ""
        cents: int = 0
    ```
    """
    return _define_state(cls)


@all_at_once()
def _define_state(cls: C) -> C:
    check_body(cls, "state")
    # An *upcaster* converts the fields of an older version (versions.py). Refuse the first one.
    for name, _, _ in upcasters(cls):
        raise DefinitionError(
            f"{cls.__qualname__}.{name}: a @state class has no version of its own; increase the "
            "version of the actor or message that contains it, and put the upcaster there"
        )
    defined = attrs.define(
        slots=True,
        auto_attribs=True,
        on_setattr=attrs.setters.NO_OP,
        weakref_slot=False,
        field_transformer=with_own_defaults,
    )(cls)
    check_fields(defined, defined.__qualname__)
    check_types(defined, is_state=True)
    check_factories(defined)
    defined.__row_codec__ = row_codec(defined)  # type: ignore[attr-defined]  # for table/rows.c
    return defined


@dataclass_transform(field_specifiers=(attrs.field, dataclasses.field))
def actor(
    *,
    id: int,
    key: type,
    emits: tuple[type, ...] = (),
    version: int = 0,
    oldest: int = 0,
    allow: Allow | None = None,
    audience: AudienceOption | None = None,
) -> Callable[[C], C]:
    """Declare an actor type whose handlers take message classes. For plain methods, see `Actor`.

    - `id`: a number from 1 to 65535, which must never change.
    - `key`: the key type: str, int (signed, 64 bits), bytes or UUID.
    - `emits`: the message classes that its handlers may emit as events.
    - `version`: the version of its fields, including nested fields; see `@message`.
    - `oldest`: the oldest version that can still be read.
    - `allow`, `audience`: who may call the actor, and who receives its events; see `Actor`.

        @message(id=1)
        class Bid(Command[None]):
            cents: int

        @actor(id=1, key=str)
        class Lot:
            cents: int = 0

            @handler
            def bid(self, command: Bid, context: Context) -> None:
                self.cents = max(self.cents, command.cents)

        Folded(App(actors=[Lot])).ask("lamp", Bid(100))

    The class's fields are the actor's state, and each needs a default.
    """
    check_id(0 if id is None else id, "@actor(")  # pyright: ignore[reportUnnecessaryComparison]
    key = without_alias(key)
    if key not in KEY_CLASSES:
        raise DefinitionError(f"@actor(key={key!r}): {KEY_RULE}")
    check_version(version, oldest, f"@actor(id={id}, ")

    @all_at_once()
    def decorate(cls: C) -> C:
        defined: Any = define_actor(cls, key, emits, eq=True, transform=_with_required_defaults)
        set_class_guard(defined, allow, key)
        set_audience_option(defined, audience)
        versions = versions_of(defined, version, oldest)
        defined.__actor__ = Declaration(id, key, emits, _methods(defined, key), versions)
        return defined

    return decorate


def define_actor(
    cls: C, key: type | None, emits: tuple[type, ...], *, eq: bool, transform: Transform
) -> C:
    """Build and validate the attrs class of an actor of either style."""
    if key is not None and key not in KEY_CLASSES:
        raise DefinitionError(f"{cls.__qualname__}: {KEY_RULE}")
    check_body(cls, "actor")
    defined = attrs.define(
        slots=True,
        auto_attribs=True,
        eq=None if eq else False,  # pyright: ignore[reportArgumentType]
        on_setattr=attrs.setters.NO_OP,
        weakref_slot=False,
        field_transformer=transform,
    )(cls)
    owner = defined.__qualname__
    check_fields(defined, owner)
    check_types(defined, is_state=True)
    with going_on():
        check_factories(defined)
    for event in emits:
        if not is_message(event):
            raise DefinitionError(f"{owner}: emits {event!r}, which is not a @message class")
    return defined


def _with_required_defaults(cls: type, fields: list[Any]) -> list[Any]:
    """Give each instance its own defaults, and refuse a field that has none. This runs before attrs
    would complain about the order of fields with and without defaults."""
    fields = with_own_defaults(cls, fields)
    for field in fields:
        if field.default is attrs.NOTHING:
            raise DefinitionError(
                f"{cls.__qualname__}.{field.name} needs a default: an actor is created "
                "automatically by the first command for its key"
            )
    return fields


def declaration(cls: type) -> Declaration:
    """Return what `@actor` has recorded on this class. Raise DefinitionError if it is no actor."""
    declared = vars(cls).get("__actor__")
    if not isinstance(declared, Declaration):
        raise DefinitionError(
            f"{cls!r} is not an actor; derive it from Actor[str], or decorate it with @actor(id=..., key=...)"
        )
    return declared


def _methods(cls: type, key: type) -> tuple[Method, ...]:
    """Check and return every marked method of a class, those of its bases first."""
    marked: dict[str, FunctionType] = {}
    for base in reversed(cls.__mro__):
        for name, value in vars(base).items():
            if isinstance(getattr(value, "__leftfold__", None), Mark):
                marked[name] = value
    if not marked:
        raise DefinitionError(f"{cls.__qualname__} has no handlers; mark a method with @handler")
    return tuple(
        checked_method(cls, name, function, vars(function)["__leftfold__"], key)
        for name, function in marked.items()
    )


def check_plain_function(function: object, where: str) -> None:
    """Refuse coroutines, generators, and anything that is not a function."""
    if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
        raise DefinitionError(
            f"{where} is async or a generator; handlers are plain functions. For work in several "
            "steps, keep state and set a timer"
        )
    if inspect.isasyncgenfunction(function) or not inspect.isfunction(function):
        raise DefinitionError(f"{where} must be a plain function")


def checked_method(
    cls: type,
    name: str,
    function: FunctionType,
    mark: Mark,
    key: type | None,
    *,
    context_is_optional: bool = False,
) -> Method:
    """Check a method that takes a message class, and describe it as a `Method`."""
    where = f"{cls.__qualname__}.{name}"
    check_plain_function(function, where)
    if mark.is_plain or mark.web or mark.was or mark.id:
        raise DefinitionError(
            f"{where}: @command, @timer and the options of @query are for methods with ordinary "
            "arguments, in a subclass of Actor[...]"
        )
    parameters = list(signature_of(function).parameters.values())
    positional = [p for p in parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
    counts, expected = PARAMETERS[mark.kind]
    count_min, count_max = counts[0], counts[-1]
    if context_is_optional:
        count_min -= 1
    if len(positional) != len(parameters) or not count_min <= len(parameters) <= count_max:
        raise DefinitionError(f"{where} must take {expected}")
    message = mark.message or _annotation(function, parameters[1], where)
    if not isinstance(message, type) or not is_message(message):
        raise DefinitionError(
            f"{where}: annotate `{parameters[1].name}` with one @message class, not {message!r}"
        )
    if is_effect(message) != (mark.kind == "on_result"):
        raise DefinitionError(
            f"{where} takes {message.__qualname__}: an @on_result method must take an @effect "
            "class, and no other method may"
        )
    if mark.kind != "query":
        check_method(cls, function, where)
    if key is not None and mark.kind not in RESULT_KINDS:
        note_key(message, key, cls.__qualname__)
    guard = guard_of(mark.allow, where, key or str, internal=bool(mark.internal))
    takes_context = len(parameters) == count_max
    return Method(
        mark.kind,
        bool(mark.internal),
        message,
        function,
        takes_context,
        where,
        guard=guard,
        frees=bool(mark.frees),
        leaves=bool(mark.leaves),
    )


def _annotation(function: FunctionType, parameter: inspect.Parameter, where: str) -> object:
    """Evaluate the annotation of a parameter, and resolve any type alias."""
    annotation = parameter.annotation
    if annotation is parameter.empty:
        raise DefinitionError(f"{where}: annotate `{parameter.name}` with its @message class")
    module = sys.modules.get(function.__module__)
    names = {**vars(module), **function.__globals__} if module else function.__globals__
    try:
        return without_alias(referent(annotation, names))
    except NameError as error:
        name = getattr(annotation, "__forward_arg__", annotation)
        raise DefinitionError(
            f"{where}: {name} is not defined yet; define message classes at module level, "
            "above the actor"
        ) from error
