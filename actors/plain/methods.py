"""Plain methods and functions as messages: `@command`, `@timer`, and the plain forms of `@query`.

    @command
    def deposit(self, cents: int) -> int: ...

Its arguments become the fields of a message class that is named after it, `Account.deposit`. On the
class, the method builds that message. On an actor it is a call, under a savepoint (method.c).

A method gets there in three steps:

1. The decorator only notes its options on the function, as a `Mark`.
2. `make_method` makes the message class. The metaclass of `Actor` calls it once the class exists.
   For a function outside of a class, the decorator calls it at once.
3. `as_handler` makes the function that turns a received message back into a call.
"""

import inspect
from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import deepcopy
from functools import update_wrapper, wraps
from types import FunctionType, MethodType, SimpleNamespace
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Generic,
    ParamSpec,
    Protocol,
    TypeVar,
    cast,
    get_type_hints,
    overload,
)

import attrs

from .. import _native
from ..access import Allow, guard_of
from ..actor import Mark, Method, check_plain_function
from ..app_modules.class_scope import signature_of, type_parameters
from ..checks.notices.refusals import refuse, refuse_new_code
from ..codec import extended_codec
from ..codec.message_codec import kinds_of
from ..codec.records import field_names, holds_any, holds_models
from ..context import Context
from ..declared.sent_values import refuse_unreadable
from ..declared.shapes import Shapes
from ..determinism.handler_code import check_method
from ..errors import DefinitionError, Rejected
from ..fields.constraints import checker, checker_under
from ..fields.constructors import is_handwritten
from ..fields.default_values import can_change
from ..message import Command, former_names, is_boxed, make_message, note_key
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.failure import WrongReply
from ..replies.cut_replies import refuse_emptied, refuse_lost_methods
from ..schema.declared_values import without_subclasses
from ..schema.routes import reply_types
from .loose_arguments import collected, constructor_for, field_hint, taking_fields
from .pickling import make_picklable
from .unsent import truth_of_message
lazy from .actor_class import Actor

A = TypeVar("A", bound="Actor[Any]")
F = TypeVar("F", bound=Callable[..., object])
P = ParamSpec("P")
R = TypeVar("R")
Q = TypeVar("Q", bound=Command[Any])


class OnClass(Generic[A, P, R]):
    """The type of a method that is taken from its class. Only type checkers use it."""

    if TYPE_CHECKING:

        @overload
        def __call__(self, actor: A, /, *args: P.args, **kwargs: P.kwargs) -> R: ...  # type: ignore[overload-overlap]
        @overload
        def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Command[R]: ...
        def __call__(self, *args: Any, **kwargs: Any) -> Any: ...


class PlainMethod(Generic[A, P, R]):
    """The type of a method with `@command`. Only type checkers use it."""

    if TYPE_CHECKING:

        @overload
        def __get__(self, instance: None, owner: type, /) -> OnClass[A, P, R]: ...
        @overload
        def __get__(self, instance: object, owner: type, /) -> Callable[P, R]: ...
        def __get__(self, instance: object, owner: type, /) -> Any: ...


class Decorator(Protocol):
    """The type of `@command(...)` with its options. Only type checkers use it."""

    @overload
    def __call__(self, method: Callable[Concatenate[A, P], R], /) -> PlainMethod[A, P, R]: ...  # type: ignore[overload-overlap]
    @overload
    def __call__(
        self, function: Callable[Concatenate[Context, P], R], /
    ) -> Callable[P, Command[R]]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Callable[P, Command[R]]: ...


@overload
def command(method: Callable[Concatenate[A, P], R], /) -> PlainMethod[A, P, R]: ...  # type: ignore[overload-overlap]
@overload
def command(function: Callable[Concatenate[Context, P], R], /) -> Callable[P, Command[R]]: ...
@overload
def command(function: Callable[P, R], /) -> Callable[P, Command[R]]: ...
@overload
def command(
    *,
    creates: bool = False,
    frees: bool = False,
    leaves: bool = False,
    internal: bool = False,
    web: bool = False,
    allow: Allow | None = None,
    was: str | Iterable[str] = (),
    id: int | None = None,
) -> Decorator: ...
def command(
    function: Any = None,
    /,
    *,
    creates: bool | None = None,
    frees: bool | None = None,
    leaves: bool | None = None,
    internal: bool | None = None,
    web: bool = False,
    allow: Allow | None = None,
    was: str | Iterable[str] = (),
    id: int | None = None,
) -> Any:
    """Mark an `Actor` method that changes the state.

        class Jar(Actor[str]):
            cents: int = 0

            @command
            def tip(self, cents: int) -> int:
                self.cents += cents
                return self.cents

        assert Folded(App(actors=[Jar])).at(Jar, "bar").tip(50) == 50

    A command runs as a transaction. A standalone function in an actor's module can be a command
    too. Such a function needs no key, and receives the context if its first parameter is a
    `Context`.

    - `internal`: only other actors may call it.
    - `web`: browsers may call it.
    - `allow`: who may call it. This overrides the class's `allow`; see `Actor`.
    - `creates`: it creates its actor, and is rejected if the actor exists. The class's other
      commands are then rejected if the actor does not exist.
    - `frees`: accept the command even when memory is full. Use this for commands that delete state.
    - `leaves`: marks the command that a page's `presence` runs when the user leaves. It runs even
      if the user has lost access. A client cannot use this command to create an actor.
    - `was`: its former name, after a rename.
    - `id`: if this method replaces a message class, the id of that class.
    """
    if creates and leaves:
        raise DefinitionError("a command for leaving never creates its actor: remove `creates`")
    mark = Mark(
        "handler",
        internal,
        is_plain=True,
        web=web,
        was=former_names(was),
        id=id,
        creates=creates,
        allow=allow,
        frees=frees,
        leaves=leaves,
    )
    return _decorator(function, mark)


@overload
def query(method: Callable[Concatenate[A, P], R], /) -> PlainMethod[A, P, R]: ...  # type: ignore[overload-overlap]
@overload
def query(method: Callable[[Any, Q], R], /) -> Callable[[Any, Q], R]: ...  # type: ignore[overload-overlap]
@overload
def query(method: Callable[[Any, Q, Context], R], /) -> Callable[[Any, Q, Context], R]: ...  # type: ignore[overload-overlap]
@overload
def query(function: Callable[Concatenate[Context, P], R], /) -> Callable[P, Command[R]]: ...
@overload
def query(function: Callable[P, R], /) -> Callable[P, Command[R]]: ...
@overload
def query(
    *,
    internal: bool = False,
    web: bool = False,
    allow: Allow | None = None,
    was: str | Iterable[str] = (),
    id: int | None = None,
) -> Decorator: ...
def query(  # pyright: ignore[reportInconsistentOverload]
    method: Any = None,
    /,
    *,
    internal: bool | None = None,
    web: bool = False,
    allow: Allow | None = None,
    was: str | Iterable[str] = (),
    id: int | None = None,
) -> Any:
    """Mark a method or a function that reads the state. Queries are not logged, and fail if
    they change the state.

        class Jar(Actor[str]):
            cents: int = 0

            @query
            def is_empty(self) -> bool:
                return self.cents == 0

    The options work as in `@command`. In an `@actor` class, the method takes `(self, query)` or
    `(self, query, context)`, where `query` is annotated with a message class.
    """
    mark = Mark(
        "query", internal, is_plain=None, web=web, was=former_names(was), id=id, allow=allow
    )
    return _decorator(method, mark)


@overload
def timer(method: Callable[Concatenate[A, P], None], /) -> PlainMethod[A, P, None]: ...
@overload
def timer(
    *, frees: bool = False, was: str | Iterable[str] = (), id: int | None = None
) -> Decorator: ...
def timer(
    method: Any = None,
    /,
    *,
    frees: bool = False,
    was: str | Iterable[str] = (),
    id: int | None = None,
) -> Any:
    """Mark a method of an `Actor` so that timers can call it.

        class Order(Actor[str]):
            @command
            def place(self) -> None:
                self.context.set_timer(Order.expire(), after=timedelta(minutes=15))

            @timer
            def expire(self) -> None:
                self.context.delete()

    The method returns None, and clients cannot call it. Give a method that deletes state
    `frees=True`: its timers then overtake those that wait because memory is full.
    """
    mark = Mark(
        "on_timer", internal=False, is_plain=True, was=former_names(was), id=id, frees=frees
    )
    return _decorator(method, mark)


def _decorator(function: Any, mark: Mark) -> Any:
    """Note `mark` on a function. If `function` is None, as for `@command(...)` with options, return
    the decorator that does so."""

    def decorate(function: Any) -> Any:
        if not inspect.isfunction(function):
            raise DefinitionError(f"{function!r} must be a plain function")
        earlier = vars(function).get("__leftfold__", mark)
        if earlier.kind != mark.kind:
            refuse_new_code(
                f"{function.__qualname__} has two of leftfold's decorators, and only the outer one counts",
                "Keep one, and call the method from a second one that has the other",
                at=function,
            )
        function.__leftfold__ = mark  # pyright: ignore[reportFunctionMemberAccess]
        # A method is returned as it is, since its class does not exist yet (actor_class.py).
        scope = function.__qualname__.rpartition(".")[0]
        in_class = bool(scope) and not scope.endswith("<locals>")
        code = function.__code__
        takes_self = code.co_argcount > 0 and code.co_varnames[0] == "self"
        if in_class or takes_self:
            return function
        if mark.kind == "on_timer":
            raise DefinitionError(f"{function.__name__}: a @timer is a method of an actor")
        if mark.creates:
            raise DefinitionError(f"{function.__name__}: `creates` is for a method of an actor")
        return make_method(None, function.__name__, function, mark, (), bytes)

    return decorate if function is None else decorate(function)


def function_of(attribute: object) -> Any:
    """Return the function that `make_method` has wrapped. Any other class attribute is returned as
    it is."""
    if isinstance(attribute, _native.Method):
        return cast(Any, attribute).declared.function
    return attribute


def make_method(
    cls: type | None,
    name: str,
    function: FunctionType,
    mark: Mark,
    owners: Iterable[str],
    key: type | None,
) -> _native.Method:
    """Create the message class of a method, or of a function if `cls` is None, and wrap the
    function so that it builds such messages. `owners` has the names that the class has had, the
    current one first. `key` is the type of the actor's keys, or None if that is not known yet.

    The message's names are all combinations of the class's names and the method's, so that the log
    finds its id after either has been renamed.
    """
    method_names = [name, *mark.was]
    names = [f"{owner}.{method_name}" for owner in owners for method_name in method_names]
    if not names:  # A function has no owners.
        names = method_names
    where = names[0]
    check_plain_function(function, where)
    signature = signature_of(function)
    parameters = list(signature.parameters.values())
    if cls is not None and not parameters:
        raise DefinitionError(f"{where} must take self")
    takes_context = cls is None and bool(parameters) and _is_context(parameters[0].annotation)
    if cls is not None or takes_context:
        parameters = parameters[1:]  # Neither `self` nor the context is a field.
    body = _message_body(function, parameters, where)
    message: Any = make_message(
        type(where, (Command,), body), mark.id, tuple(names), is_implicit=True
    )
    returns = signature.return_annotation
    message.__returns__ = None if returns is signature.empty else returns
    message.__web__ = mark.web
    message.__is_query__ = mark.kind == "query"
    message.__is_keyless__ = cls is None
    message.__method__ = cls, name
    message.__bool__ = truth_of_message
    if key is not None:
        note_key(message, key, where.partition(".")[0])
    if mark.kind != "query":
        check_method(cls or object, function, where)
    method: Any = _native.Method(
        _with_constraints(_with_own_defaults(function, signature), signature, message),
        message,
        mark.kind == "query",
        MethodType,
    )
    update_wrapper(method, function, updated=())
    method.__isabstractmethod__ = getattr(function, "__isabstractmethod__", False)
    make_picklable(method, cls, name)
    # A function has no key. For a class whose key type is not known yet, assume str.
    guarded_key = None if cls is None else key or str
    guard = guard_of(mark.allow, where, guarded_key, internal=bool(mark.internal))
    method.declared = Method(
        kind=mark.kind,
        internal=bool(mark.internal),
        message=message,
        function=function,
        takes_context=takes_context,
        name=where,
        as_handler=as_handler,
        creates=bool(mark.creates),
        guard=guard,
        frees=bool(mark.frees),
        leaves=bool(mark.leaves),
    )
    return method


def _message_body(
    function: FunctionType, parameters: list[inspect.Parameter], where: str
) -> dict[str, Any]:
    """Return the namespace of a method's message class, with a field for each of these parameters.
    `where` names the method in errors."""
    body: dict[str, Any] = {"__module__": function.__module__, "__doc__": function.__doc__}
    # A missing annotation is refused below. `int` stands in for it, so that the other parameters
    # are still checked.
    body["__annotations__"] = {
        parameter.name: int if parameter.annotation is parameter.empty else field_hint(parameter)
        for parameter in parameters
    }
    if constructor := constructor_for(parameters):
        body["__init__"] = constructor
    if generic := type_parameters(function):
        body["__type_params__"] = tuple(generic.values())  # Quoted annotations may name them.
    for parameter in parameters:
        _check_parameter(parameter, where, len(parameters))
        default = attrs.NOTHING if parameter.default is parameter.empty else parameter.default
        if parameter.kind is parameter.VAR_POSITIONAL:
            default = ()
        body[parameter.name] = attrs.field(
            default=default, kw_only=parameter.kind is parameter.KEYWORD_ONLY
        )
    return body


def _with_own_defaults(function: FunctionType, signature: inspect.Signature) -> Callable[..., Any]:
    """Wrap a function so that each call gets a copy of a default such as `[]`, as a message does. A
    shared default would keep what calls do to it, and no snapshot holds that."""
    mutable = [
        parameter for parameter in signature.parameters.values() if can_change(parameter.default)
    ]
    if not mutable:
        return function

    @wraps(function)
    def call(*arguments: Any, **named: Any) -> Any:
        bound = signature.bind(*arguments, **named)
        missing = [parameter for parameter in mutable if parameter.name not in bound.arguments]
        bound.apply_defaults()
        bound.arguments.update(
            {parameter.name: deepcopy(parameter.default) for parameter in missing}
        )
        return function(*bound.args, **bound.kwargs)

    return call


def _with_constraints(
    function: Callable[..., Any], signature: inspect.Signature, message: type
) -> Callable[..., Any]:
    """Wrap a function so that a direct call is rejected if its arguments violate a constraint, as a
    message with those arguments would be."""
    # Without constraints, no wrapper is needed. If the types cannot be examined yet, assume that
    # they have some. A type that is invalid has been reported elsewhere.
    with suppress(NameError, AttributeError, ImportError, TypeError):
        if checker(message, with_limits=True) is None:
            return function
    # `skipped` is 1 if the first parameter is `self` or the context, which are no fields.
    skipped = len(signature.parameters) - len(field_names(message))
    names = [*signature.parameters][skipped:]
    parameters = signature.parameters.values()
    is_positional = all(each.kind <= each.POSITIONAL_OR_KEYWORD for each in parameters)
    # A call with exactly this many positional arguments needs no `bind`. None: every call does.
    positions = len(parameters) if is_positional else None

    @wraps(function)
    def call(*arguments: Any, **named: Any) -> Any:
        if check := checker_under(RUNNING_ENTRY.rules, message, True):
            if _are_all_positional(arguments, named, positions):
                given = zip(names, arguments[skipped:], strict=True)  # `bind` is slow.
            else:
                given = [*signature.bind(*arguments, **named).arguments.items()][skipped:]
            if problem := check(SimpleNamespace(**dict(given))):
                raise Rejected(problem.removeprefix("."))
        return function(*arguments, **named)

    return call


def _are_all_positional(arguments: tuple[Any, ...], named: object, positions: int | None) -> bool:
    return not named and len(arguments) == positions


def _is_context(annotation: object) -> bool:
    name = getattr(annotation, "__forward_arg__", annotation)
    return annotation is Context or str(name).rpartition(".")[2] == "Context"


def _check_parameter(parameter: inspect.Parameter, where: str, count: int) -> None:
    if parameter.kind is parameter.VAR_KEYWORD:
        raise DefinitionError(
            f"{where}: name each argument, or take a dict instead of `{parameter}`"
        )
    if parameter.annotation is parameter.empty:
        refuse(f"{where}: annotate `{parameter.name}`, since it travels in a message")
    if _is_context(parameter.annotation):
        raise DefinitionError(f"{where}: leave `{parameter.name}` out, and use self.context")
    if count > _native.ARGUMENTS_MAX:
        raise DefinitionError(f"{where} has more than {_native.ARGUMENTS_MAX} arguments")


def as_handler(method: Method) -> Callable[[Any, Any, Any], Any]:
    """Make the function that the machine calls for a method. It takes the actor, the message and
    the context, passes the message's fields as arguments, and wraps a plain reply in its *box*
    (`box_of` in message.py)."""
    fields = attrs.fields(method.message)
    keywords = tuple(field.name for field in fields if field.kw_only)
    # Only a method with its own `__init__` can have `*args`. The test saves finding its signature,
    # which is slow.
    has_own_init = is_handwritten(method.message.__init__)
    box = next(filter(is_boxed, reply_types(method.message)), None)
    # C checks a reply itself if it can: first by `plain_kinds`, which has a bit for each built-in
    # type that needs no further check, and then by `shape`, which describes the declared type. A
    # reply that may hold pydantic models or `Any` has no shape.
    plain_kinds = kinds_of(get_type_hints(box, include_extras=True)["value"]) if box else 0
    has_shape = box and not (holds_models(box) or holds_any(box))
    shape = Shapes([box]).classes[box] if box and has_shape else None
    function = method.function
    if has_own_init:
        function = taking_fields(method.function, signature_of(method.function))
    takes_actor = not vars(method.message)["__is_keyless__"]
    return _native.unpacking(
        function,
        takes_actor,
        method.takes_context,
        method.message,
        tuple(field.name for field in fields),
        keywords,
        box,
        plain_kinds,
        box and _boxing(method.message, box, shape.check if shape else refuse_unreadable),
        shape,
    )


def _boxing(request: type, box: type, check: Callable[[Any], object]) -> Callable[[object], object]:
    """Make the function that checks a method's reply and puts it into its box, for the replies that
    C does not handle."""
    may_be_cut = "__record_types__" in vars(box)

    def checked(reply: object) -> object:
        if RUNNING_ENTRY.rules.ordinary_values_taken:
            reply = collected(reply)
        boxed = box(reply)
        readable = _readable(boxed, check)
        if may_be_cut:
            refuse_emptied(boxed, WrongReply)
            refuse_lost_methods(request, boxed)
        return readable

    codec = extended_codec.extended_codec(box) if holds_models(box) or holds_any(box) else None
    if codec is None:
        return checked
    encode_with = codec.encode_with

    def checked_by_c(reply: object) -> object:
        """Skip the other checks if C can write the reply, which then has only declared classes."""
        boxed = box(reply)
        return boxed if encode_with(boxed, None, False) else checked(reply)

    return checked_by_c


def _readable(boxed: object, check: Callable[[Any], object]) -> object:
    """Return a boxed reply that its client can decode, or raise WrongReply. If the reply fails the
    check only because it holds instances of subclasses, they are reduced to their declared
    classes."""
    try:
        check(boxed)
    except TypeError as error:
        reduced = without_subclasses(boxed)
        if reduced is not boxed:
            with suppress(TypeError):
                check(reduced)
                return reduced
        raise WrongReply(wordings.WRONG_REPLY.text(RUNNING_ENTRY.rules, error=error)) from None
    return boxed
