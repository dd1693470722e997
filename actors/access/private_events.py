"""Decides who may receive an event, and encodes that *audience* for the event's slot, the record in
which it travels.

    context.emit(Dealt(cards), to=[player])

    @audience
    def members(self) -> list[str]:     # the default for every event of this actor type
        return self.names

    @event(allow=lambda exam: exam.teachers)    # the default for this event, whoever emits it
    class Noted: ...

The most specific rule applies. In order, those are `to=`, the event's `allow=`, the @audience
method, and the class's `allow=`. What is said below of a class's rule also holds for an event's
`allow=`.

The audience is stored with the event, and no other caller ever receives it. The gateway
(event_subscribers.c) and the retained events (retained_events.c) enforce that. An audience that came
from the class does not grant lasting access: whoever fetches the event later must also be in the
actor's audience at that time. A class with `audience="current"` stores no callers, and relies on that
second check alone. Its events reach nobody once their actor is deleted, even if the key is used again.

An @audience method may depend on who has sent the command, so its events store that sender for the
second check. No page and no export gets the sender.

An encoded audience is the callers in UTF-8, sorted, with SEPARATOR before, between and after them.
That byte never occurs in UTF-8, so membership is a substring search. A mark may precede the first
separator, where older versions of leftfold ignore it.

With "|" for SEPARATOR, these are all the forms:

    (empty)          a public event
    |ann|bob|        the callers that `to=` has named
    c|ann|bob|       the callers that the class has named (FROM_CLASS)
    cseve|ann|bob|   the same, with the sender "eve" (WITH_SENDER)
    n|               whoever is in the actor's audience at the time of reading (CURRENT_AUDIENCE)
"""

import inspect
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal, Self, TypeVar, cast

from attrs import frozen

from ..app_modules.class_scope import signature_of
from ..app_modules.opaque_objects import members_of
from ..errors import ContextMisuse, DefinitionError
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY
from . import NAMES, OWNER, Admits, Guard, admitted_by, class_guard

F = TypeVar("F", bound=Callable[..., Iterable[str | None]])
DefaultAudience = Callable[[Mapping[bytes, Any], bytes, Any], Iterable[str | None]]
"""A function that names the audience. It takes the actors of a type, the encoded key of the
emitting actor, and the context."""

AudienceOption = Literal["stored", "current"]

SEPARATOR = b"\xff"
AUDIENCE_BYTES_MAX = 0xFFFF
NOBODY = SEPARATOR
FROM_CLASS = b"c"
"""Marks an audience that the actor's class has named, rather than `to=`."""
WITH_SENDER = FROM_CLASS + b"s"
"""Marks an audience that the actor's class has named, and that is followed by the sender's name.
The name is empty if there was no caller."""
CURRENT_AUDIENCE = b"n" + NOBODY
"""The audience of an event that goes to whoever is in its actor's audience when it is read. A
reader that cannot check that sees an audience of nobody."""


def audience(method: F, /) -> F:
    """Restrict who may subscribe to an actor type.

    The decorated method takes `(self)` or `(self, context)` and returns the callers who may see
    this actor's events. It is called for each event that is emitted without `to=`, and has no
    `allow=` of its own.

        class Club(Actor[str]):
            members: list[str] = []

            @audience
            def readers(self) -> list[str]:
                return self.members
    """
    method.__audience__ = True  # type: ignore[attr-defined]
    return method


class UsualAudience:
    """As the `to=` of `emit`, this sends an event to whoever would receive it without `to=`.

        @event
        class Said:
            text: str

        class Club(Actor[str], allow=lambda club: club.members):
            members: list[str] = []

            @command
            def say(self, text: str, whisper_to: str = "") -> None:
                self.context.emit(Said(text), to=[whisper_to] if whisper_to else UsualAudience)

    `to=None` fails the command, since None is often a lookup that found nobody.
    """


Receivers = Iterable[str | None] | type[UsualAudience] | None
"""What `emit` takes as `to=`."""


def named_receivers(event: object, to: Receivers) -> Iterable[str | None] | None:
    """Return the callers that `to=` names, or None for the usual audience."""
    if to is None and RUNNING_ENTRY.rules.access_offered:
        raise ContextMisuse(
            f"{type(event).__qualname__} was emitted with to=None: pass `to=[]` for nobody, or "
            "`to=UsualAudience` for everyone who would get it without `to=`"
        )
    return None if to is UsualAudience else cast(Iterable[str | None] | None, to)


def _audience_methods(cls: type) -> set[str]:
    return {
        name
        for base in cls.__mro__
        for name, value in members_of(base).items()
        if inspect.isfunction(value) and hasattr(value, "__audience__")
    }


def audience_method(cls: type) -> Callable[..., object] | None:
    """Return the class's @audience method, if it has one."""
    return next((getattr(cls, name) for name in _audience_methods(cls)), None)


def has_audience_method(cls: type) -> bool:
    """Return whether a method names the audience, rather than the class's `allow=`."""
    return bool(_audience_methods(cls))


def is_from_class(encoded: bytes) -> bool:
    """Return whether an audience came from its class's rule, so that a receiver must also pass that
    rule as it is now."""
    return encoded.startswith((FROM_CLASS, CURRENT_AUDIENCE))


def sender_in(encoded: bytes) -> str | None:
    """Return the sender that an audience stores, if it does."""
    if not encoded.startswith(WITH_SENDER):
        return None
    return encoded[len(WITH_SENDER) : encoded.index(SEPARATOR)].decode()


def without_sender(encoded: bytes) -> bytes:
    """Return an encoded audience without the sender that it stores."""
    if not encoded.startswith(WITH_SENDER):
        return encoded
    return FROM_CLASS + encoded[encoded.index(SEPARATOR) :]


def with_sender(encoded: bytes, sender: str | None) -> bytes:
    """Add the sender to an audience with the mark FROM_CLASS, unless there is no room."""
    extended = WITH_SENDER + (sender or "").encode() + encoded.removeprefix(FROM_CLASS)
    return extended if len(extended) <= AUDIENCE_BYTES_MAX else encoded


def set_audience_option(cls: Any, option: object) -> None:
    """Record a class's `audience=`, which its subclasses inherit. Raises DefinitionError."""
    if option is None:
        return
    if option not in ("stored", "current"):
        raise DefinitionError(
            f'{cls.__qualname__}: `audience` is "stored" or "current", not {option!r}'
        )
    cls.__audience_option__ = option
    if option == "current" and not has_current_audience(cls):
        raise DefinitionError(
            f'{cls.__qualname__}: audience="current" needs a function in `allow=`, or an '
            "@audience method"
        )


def has_current_audience(cls: type, event: type | None = None) -> bool:
    """Return whether the events of a class store no callers, because it has
    `audience="current"`."""
    return _is_declared_current(cls) and readers_of(cls, event) is Admits.CURRENT


def _is_declared_current(cls: type) -> bool:
    return getattr(cls, "__audience_option__", None) == "current"


def event_guard(event: type | None) -> Guard | None:
    """Return the `allow=` of an event class, if it has one."""
    return getattr(event, "__event_guard__", None)


def readers_of(cls: type, event: type | None = None) -> Admits:
    """Return who receives the events that a class emits without `to=`.

    The result is LISTED if a function names the callers, and each event stores them. It is CURRENT
    if the class has such a function and `audience="current"`, so that no callers are stored.
    """
    guard = event_guard(event)
    if guard is None and has_audience_method(cls):
        admits = Admits.LISTED
    else:
        admits = admitted_by(guard or class_guard(cls))
    if admits is Admits.LISTED and _is_declared_current(cls):
        return Admits.CURRENT
    return admits


@frozen
class AudienceRule:
    """Who receives an event that is emitted without `to=`."""

    admits: Admits
    guard: Guard | None
    """The `allow=` that decides. It is None if an @audience method decides, or if there is no
    rule."""
    callers: DefaultAudience | None
    """The function that names the callers. It is None if the rule lists no callers, so that the
    event is stored as a public one."""
    is_current: bool
    """Whether the event stores no callers, although the rule lists them."""
    has_sender: bool = False
    """Whether `context.caller` is the event's sender when a reader is checked, and not that reader."""

    @classmethod
    def of(cls, actor: type, event: type | None = None) -> Self:
        """Return the rule for an event of an actor class, or by default for its events that have no
        guard of their own."""
        admits, guard = readers_of(actor, event), event_guard(event)
        is_current = admits is Admits.CURRENT
        if guard is None and has_audience_method(actor):
            callers = _callers_by_method(actor)
            return cls(admits, None, callers, is_current, has_sender=not is_current)
        guard = guard or class_guard(actor)
        return cls(admits, guard, _allowed_callers(guard), is_current)

    @property
    def is_function(self) -> bool:
        """Whether the rule is a function, and so depends on the state."""
        return self.admits in (Admits.LISTED, Admits.CURRENT)


def _callers_by_method(cls: type) -> DefaultAudience:
    """Check a class's @audience method, and return a function that calls it."""
    names = _audience_methods(cls)
    if len(names) > 1:
        listed = " and ".join(sorted(names))
        raise DefinitionError(f"{cls.__qualname__}: {listed} are marked @audience; keep one")
    name = names.pop()
    method = getattr(cls, name)
    count = len(signature_of(method).parameters)
    if count not in (1, 2):
        raise DefinitionError(f"{cls.__qualname__}.{name} must take (self) or (self, context)")
    # The slice leaves out the context for a method that takes only `self`.
    return lambda actors, key, context: method(*(actors[key], context)[:count])


def only_the_owner(_actors: Mapping[bytes, Any], _key: bytes, context: Any) -> list[str]:
    """Return the audience of a class with `allow="owner"`. context_calls.c has the same logic."""
    return [str(context.key)]


def _allowed_callers(guard: Guard | None) -> DefaultAudience | None:
    """Return a function that names the callers whom an `allow=` admits, or None if that rule names
    no particular callers."""
    if guard is not None and guard.allow == OWNER:
        return only_the_owner
    if guard is None or not guard.is_function:
        return None

    def callers(actors: Mapping[bytes, Any], key: bytes, _: object) -> list[Any]:
        if guard.takes_actor and key not in actors:
            raise ContextMisuse(wordings.AUDIENCE_OF_DELETED.text(RUNNING_ENTRY.rules))
        names = guard.names(actors.get(key))
        return [str(name) if isinstance(name, NAMES) else name for name in names]

    return callers


def encode_audience(callers: Iterable[object] | None) -> bytes:
    """Encode an audience. None and "" among the callers stand for an anonymous client, who is left
    out."""
    if callers is None or isinstance(callers, (str, bytes)):
        raise ContextMisuse('an audience is a list of callers, as in to=["alice"]')
    names: set[bytes] = set()
    for caller in callers:
        if caller is not None and not isinstance(caller, str):
            raise ContextMisuse(f"a caller is a str, not {type(caller).__name__}")
        if caller:
            names.add(caller.encode())
    return SEPARATOR.join((b"", *sorted(names), b""))


def decode_audience(encoded: bytes) -> tuple[str, ...] | None:
    """Return the callers of an encoded audience, or None for a public event."""
    if not encoded:
        return None
    return tuple(name.decode() for name in encoded.split(SEPARATOR)[1:-1])


def may_receive(encoded: bytes, caller: bytes) -> bool:
    """Return whether an event with this audience is public, or addressed to the caller."""
    return not encoded or SEPARATOR + caller + SEPARATOR in encoded
