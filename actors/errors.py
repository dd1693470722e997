"""The exceptions that actors raise.

`Rejected` is not an error: it is how a handler answers "no". All others are an `ActorsError`: a
mistake in a class (`DefinitionError`, raised when the class or the App is defined), a misuse of the
context (raised inside a handler, so only that command fails), or a snapshot that cannot be written
or read. Their messages name the class and the remedy. An error while applying the log is not raised
to the caller: it becomes the reply.
"""

from functools import lru_cache
from typing import Any, ClassVar, get_origin

from . import _native
from .base_error import LeftfoldError
lazy from .app_modules.class_scope import own_annotations  # That module imports this one.

REMEMBERED_MAX = 4_096
"""The size of the caches of rejection classes, and of their attributes' names."""


class Rejected(Exception):
    """Raise this in a handler, at any point, to roll the command back and give the client a reason.

        class Seat(Actor[int]):
            holder: str = ""

            @command
            def book(self, name: str) -> None:
                if self.holder:
                    raise Rejected("already taken")
                self.holder = name

    The client then raises `Rejected` with the same `reason`. If you raise a subclass, the client
    gets that subclass and its annotated fields. Pass those fields by keyword:

        class TooLow(Rejected):
            minimum: int

        assert TooLow("the bid is too low", minimum=50).minimum == 50
    """

    applied = may_retry = False
    """Attributes that clients read on every error (runtime/client/errors.py)."""

    def __init__(self, reason: str = "", **fields: object) -> None:
        if fields:
            _set_fields(self, fields)
            default = getattr(type(self), "reason", None)
            reason = reason or (default if isinstance(default, str) else type(self).__name__)
        super().__init__(reason)
        self.reason: str = reason
        """Why the command was rejected."""

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, a copy or an unpickled exception is made by calling the class with `args`,
        # which a subclass need not accept.
        return Exception.__new__, (type(self), *self.args), vars(self)


@lru_cache(REMEMBERED_MAX)
def is_field_name(name: str) -> bool:
    """Return whether an attribute with this name can be a field of a subclass of `Rejected`: it is
    public, and `Rejected` itself lacks it."""
    return not name.startswith("_") and name != "reason" and not hasattr(Rejected, name)


def annotated_fields(cls: type[Rejected]) -> dict[str, tuple[type, object]]:
    """Map each field of a subclass of `Rejected` to the class that annotates it, and to its
    type."""
    return {
        name: (owner, hint)
        for owner in reversed(cls.__mro__)
        for name, hint in own_annotations(owner).items()
        if is_field_name(name) and not _is_class_variable(hint)
    }


def _is_class_variable(hint: object) -> bool:
    if isinstance(hint, str):
        return hint.partition("[")[0].rpartition(".")[2] == "ClassVar"
    return (get_origin(hint) or hint) is ClassVar


@lru_cache(REMEMBERED_MAX)
def _declared_names(cls: type[Rejected]) -> dict[str, None]:
    return dict.fromkeys(annotated_fields(cls))


def _set_fields(error: Rejected, fields: dict[str, object]) -> None:
    """Check keyword arguments against the annotated fields of a rejection, and assign them."""
    cls = type(error)
    declared = _declared_names(cls)
    try:
        context: Any = _native.active_context()
    except RuntimeError:  # No handler is running.
        context = None
    if context is not None and not context._rules.typed_rejections:
        raise TypeError(f"{cls.__qualname__} takes fields from cluster version 7 on")
    for name in fields:
        if name not in declared:
            raise TypeError(f"{cls.__qualname__} has no field {name}: annotate it in a subclass")
    for name in declared:
        if name not in fields and not hasattr(error, name):
            raise TypeError(f"{cls.__qualname__} needs a value for {name}")
    vars(error).update(fields)


class TargetQuarantined(Rejected):
    """A call or a send was refused, because the receiving actor is quarantined.

    ```python
    class Payer(Actor[str]):
        owed: int = 0

        @command
        def pay(self, to: str, cents: int) -> None:
            try:
                Account.at(to).deposit(cents)
            except TargetQuarantined:
                self.owed += cents
    ```
    """


class EffectPending(Rejected):
    """An effect was not started, because another with the same `key=` is still pending.

    ```python
    class Invoice(Actor[str]):
        @command
        def mail(self, to: str) -> str:
            try:
                self.context.start(SendMail(to), key=f"invoice-{self.key}")
            except EffectPending:
                return "already on its way"
            return "started"
    ```
    """


class ActorsError(LeftfoldError):
    """The base class of errors in defining or running actors."""


class DefinitionError(ActorsError, TypeError):
    """A message class, an actor class or an App is invalid. The error says how to fix it."""


class ContextMisuse(ActorsError, TypeError):
    """A handler asked its context for something that is not allowed there."""


class LimitExceeded(ActorsError):
    """One command sent, emitted or scheduled more than the limits allow."""


class NoTimersLeft(LimitExceeded):
    """Other actors have reached the shared limit on timers."""


class NoHoldsLeft(LimitExceeded):
    """Exporters and posts to other clusters have reached the limit on holds."""


class StrictViolation(ActorsError, AssertionError):
    """A test found a mistake that a replica would not report, such as a write past the undo log."""


class SnapshotError(ActorsError):
    """A snapshot cannot be written or read."""


class StateNotEncodable(SnapshotError):
    """An actor holds a value that a snapshot cannot carry; the message names the actor."""

    def __init__(self, text: str, actor: tuple[int, bytes] | None = None, value: str = "") -> None:
        super().__init__(text)
        self.actor = actor
        """The actor's type and key, if known."""
        self.value = value
        """A description of the value that cannot be encoded."""


class SnapshotRefused(SnapshotError):
    """The chunks are incomplete, corrupt, or written by an App that does not fit."""


class ActorDoesNotFit(SnapshotRefused):
    """A class cannot decode one of its stored actors, which has this `version`."""

    actor = ""
    version = 0


class IndexViolated(ActorsError):
    """A new build declares an index that the data does not fit; the message names the actors."""


class BuildRefused(ActorsError):
    """A new build could read the state, but would lose or corrupt a part of it."""


class UnreadableVersion(ActorsError):
    """A value is of a version that its class does not read; the message names both versions."""


class UpcastFailed(ActorsError):
    """An upcaster raised, or returned no fields; the message names it."""
