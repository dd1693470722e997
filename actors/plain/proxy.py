"""What `at` of a blocking client or of `Folded` returns: an object whose method calls are requests."""

from collections.abc import Callable
from difflib import get_close_matches
from types import FunctionType
from typing import Any, Protocol, TypeVar, cast

from .. import _native

A = TypeVar("A")
A_co = TypeVar("A_co", covariant=True)
K_contra = TypeVar("K_contra", contravariant=True)
Send = Callable[[Any, Any], Any]
"""A function that takes a key and a message, sends them, and returns the reply."""


class ActorType(Protocol[K_contra, A_co]):
    """A subclass of `Actor`, from which type checkers take the type of its key."""

    def at(self, key: K_contra, /) -> A_co:
        """The actor with this key."""
        ...


class Proxy:
    """A stand-in for one actor. It has the actor's commands and queries, and none of its fields."""

    __slots__ = ("__dict__", "__target")

    def __init__(self, cls: type, key: object, ask: Send, query: Send) -> None:
        self.__target = cls, key, ask, query

    def __getattr__(self, name: str) -> Any:
        cls, key, ask, query = self.__target
        method = getattr(cls, name, None)
        if name == "key":
            return key
        if not isinstance(method, _native.Method):
            raise AttributeError(_no_method(cls, name))  # noqa: TRY004 (what `hasattr` expects)
        build = method.message
        send = query if vars(method.message)["__is_query__"] else ask

        def call(*arguments: object, **named: object) -> Any:
            __tracebackhide__ = True
            return send(key, build(*arguments, **named))

        vars(self)[name] = call  # Later reads find it there, without `__getattr__`.
        return call

    def __setattr__(self, name: str, value: object) -> None:
        if name != "_Proxy__target":
            raise AttributeError(f"a client cannot set {name}: only a @command changes an actor")
        object.__setattr__(self, name, value)

    def __repr__(self) -> str:
        cls, key, _, _ = self.__target
        return f"<{cls.__qualname__} {key!r}>"


def _no_method(cls: type, name: str) -> str:
    """Word the error for a name that is no command or query of the class."""
    if isinstance(getattr(cls, name, None), FunctionType):
        return (
            f"{cls.__qualname__}.{name} is an ordinary method: for clients to call it, mark it with "
            "@command, or with @query if it only reads"
        )
    problem = f"{cls.__qualname__} has no @command or @query named {name}"
    methods = [each for each in dir(cls) if isinstance(getattr(cls, each, None), _native.Method)]
    if not hasattr(cls, name) and (similar := get_close_matches(name, methods, 1)):
        return f"{problem}: did you mean {similar[0]}?"
    return f"{problem}; to read a field, add a @query"


def proxy(cls: ActorType[Any, A], key: object, ask: Send, query: Send) -> A:
    """Return a proxy for one actor. To type checkers, it is the actor itself."""
    if _native.ActorBase not in getattr(cls, "__mro__", ()):
        raise TypeError(
            f"`at` takes a subclass of Actor, not {cls!r}; send other actors their messages with `ask`"
        )
    return cast(A, Proxy(cast(type, cls), key, ask, query))
