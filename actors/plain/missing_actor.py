"""What `at` returns for an actor that does not exist, if its class has a `@command(creates=True)`.

Calling such a command creates the actor, and from then on this object forwards to it. Any other use
raises `Rejected`. It is not part of the state, so `at` alone changes nothing.

`fails_lost_calls()` is true in a handler from cluster version 16 on. Comparing, hashing and testing
this object then count as uses. Under older rules they did not raise, and a replay keeps that.
"""

from typing import Any

from .. import _native
from ..errors import Rejected


class MissingActor:
    """A stand-in for the actor with this key."""

    __slots__ = ("__target",)
    __target: tuple[Any, object]

    def __init__(self, cls: type, key: object) -> None:
        object.__setattr__(self, "_MissingActor__target", (cls, key))

    def __getattr__(self, name: str) -> Any:
        cls, key = self.__target
        if name == "key":
            return key
        method = getattr(cls, name, None)
        if not (isinstance(method, _native.Method) and vars(method)["declared"].creates):
            return getattr(self.__actor(), name)

        def create(*arguments: object, **named: object) -> Any:
            context: Any = _native.active_context()
            return context.ask(key, method.message(*arguments, **named))

        return create

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self.__actor(), name, value)

    def __bool__(self) -> bool:
        return bool(self.__actor()) if _native.fails_lost_calls() else True

    def __eq__(self, other: object) -> Any:
        return self.__actor() == other if _native.fails_lost_calls() else NotImplemented

    def __hash__(self) -> int:
        return hash(self.__actor()) if _native.fails_lost_calls() else object.__hash__(self)

    def __str__(self) -> str:
        return str(self.__actor()) if _native.fails_lost_calls() else repr(self)

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        """The actor's class once the actor exists, so that `isinstance` takes this object for the
        actor."""
        cls, key = self.__target
        exists = _native.fails_lost_calls() and _native.actor_exists(cls, key)
        return cls if exists else MissingActor

    def __actor(self) -> object:
        cls, key = self.__target
        if not _native.actor_exists(cls, key):
            raise Rejected(f"there is no {cls.__qualname__} {key!r}")
        return cls.at(key)

    def __repr__(self) -> str:
        cls, key = self.__target
        return f"<{cls.__qualname__} {key!r}>"
