"""Who may call: the `allow=` option of an actor class, a command or a query.

    class Notes(Actor[str], allow="owner"): ...                     # the caller whose name is the key
    class Club(Actor[str], allow=lambda club: club.members): ...    # the callers that it returns
    @command(web=True, allow="users")                               # any caller who has a name
    @query(web=True, allow="anyone")                                # anonymous clients too

Such a rule is called a *guard*. A method's guard replaces its class's. The machine checks it before
it decodes a client's request or looks for the actor, so a refusal is the same whether the actor
exists or not. Calls between actors, timers, imports and posts are the app's own, and are not
checked. The exceptions are a query that is nested in a client's request, and a call that asks for
its guard (machine/nested_guards.py).

A guard function returns the names of callers instead of True or False, because a class's guard is
also the audience of its events (private_events.py), which is stored as a list.

private_events.py   who may receive an event
function_source.py  the syntax tree of a guard function, for warnings and reports
web_options.py      what an app tells its web server
"""

from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from enum import Enum
from typing import Any, Literal, cast
from uuid import UUID

from attrs import frozen

from ..app_modules.class_scope import signature_of
from ..checks.notices.refusals import refuse
from ..determinism.handler_code import check_method
from ..errors import ContextMisuse, DefinitionError
from ..protocol.rules import Definitions

Allow = Literal["owner", "users", "anyone"] | Callable[[Any], object] | Callable[[], object]
OWNER, USERS, ANYONE = "owner", "users", "anyone"
NAMES = (str, int, UUID)
"""The types in which a guard may name a caller. The caller's name is the `str` of such a value."""


class Admits(Enum):
    """Whom a rule admits, as far as that can be said without the state."""

    UNDECLARED = "undeclared"
    ANYONE = "anyone"
    USERS = "users"
    OWNER = "owner"
    LISTED = "listed"
    """The callers that a function returns."""
    CURRENT = "current"
    """The callers that a function returns, for events that do not store those callers."""

    @property
    def names_callers(self) -> bool:
        """Whether the rule admits only particular users."""
        return self in (Admits.OWNER, Admits.LISTED, Admits.CURRENT)


@frozen
class Guard:
    """A validated `allow=` option: one of the three words, or a function."""

    allow: Any
    takes_actor: bool = False

    @property
    def is_function(self) -> bool:
        """Whether the guard is a function, and so depends on the state."""
        return callable(self.allow)

    def names(self, actor: object) -> Iterable[object]:
        """Call the guard's function, and return the names as a collection."""
        return _as_collection(self.allow(actor) if self.takes_actor else self.allow())

    def listed(self, actor: object) -> Container[object]:
        """Return the callers that the guard admits, in a container that suits several lookups."""
        return _as_container(self.names(actor))

    def lists(self, actor: object, caller: str) -> bool:
        """Return whether the function names the caller."""
        return is_among(caller, self.names(actor))


def admitted_by(guard: Guard | None) -> Admits:
    """Return the kind of an `allow=`."""
    if guard is None:
        return Admits.UNDECLARED
    return Admits.LISTED if guard.is_function else Admits(guard.allow)


def _as_collection(names: Any) -> Iterable[object]:
    if names is None or (isinstance(names, NAMES) and not isinstance(names, bool)):
        return [names]
    if isinstance(names, bytes) or not hasattr(names, "__iter__"):
        raise ContextMisuse(
            f"an `allow` function returns the callers who are allowed, not {type(names).__name__}"
        )
    return cast(Iterable[object], names)


def _as_container(names: Iterable[object]) -> Container[object]:
    return cast(Container[object], names) if isinstance(names, Container) else list(names)


def is_among(caller: str, returned: object) -> bool:
    """Return whether an `allow` function has named the caller. A dict, a set or a Table is not
    scanned."""
    listed = _as_container(_as_collection(returned))
    for kind in NAMES:
        with suppress(ValueError, TypeError, OverflowError):  # A Table has one type of key.
            if str(name := kind(caller)) == caller and name in listed:
                return True
    return False


def check_caller(caller: object) -> None:
    """Raise TypeError unless a client or a test has named its caller with a string."""
    if not isinstance(caller, str):
        raise TypeError(f'`caller` is a str, or "" for an anonymous one, not {caller!r}')


def guard_of(
    allow: object, where: str, key: type | None, *, internal: bool = False
) -> Guard | None:
    """Validate an `allow=` option, and return its guard, or None if there is no option. `key` is
    the type of the actor's keys, or None for a function that belongs to no actor. Raises
    DefinitionError."""
    if allow is None:
        return None
    if internal:
        raise DefinitionError(f"{where}: no client can call an internal method, so remove `allow`")
    if allow == OWNER and key not in NAMES:
        raise DefinitionError(f'{where}: allow="owner" needs a key that is a str, an int or a UUID')
    if allow in (OWNER, USERS, ANYONE):
        return Guard(allow)
    if not callable(allow):
        raise DefinitionError(
            f'{where}: `allow` is "owner", "users", "anyone" or a function that returns the '
            f"allowed callers, not {allow!r}"
        )
    count = len(signature_of(allow).parameters)
    # The function may take the actor, if there is one, and nothing else.
    if count > (key is not None):
        takes = "no arguments" if key is None else "the actor, or no arguments"
        raise DefinitionError(f"{where}: its `allow` function must take {takes}")
    check_method(object, allow, f"the `allow` function of {where}")
    return Guard(allow, count == 1)


def set_class_guard(cls: Any, allow: object, key: type | None) -> None:
    """Record a class's option, which its subclasses inherit. `key` is None for a generic base."""
    if allow is not None:
        cls.__declared_allow__ = allow
    elif (inherited := class_guard(cls)) is not None:
        _check_no_guard_is_hidden(cls, inherited)
        allow = inherited.allow
    if allow is not None:
        cls.__guard__ = guard_of(allow, cls.__qualname__, key or str)


def _check_no_guard_is_hidden(cls: type, inherited: Guard) -> None:
    """Refuse a class in which one base's inherited guard hides a later base's own guard.

    Each class has a copy of the guard that it inherits. Choosing the hidden guard instead would
    change how old logs replay, so the author has to choose.
    """
    nearest = next(base for base in cls.__mro__ if "__declared_allow__" in vars(base))
    hidden = vars(nearest)["__declared_allow__"]
    if Definitions.are_checked and not admits_all_of(hidden, inherited.allow):
        refuse(
            f"{cls.__qualname__}: an earlier base hides the `allow=` of {nearest.__name__}: "
            f"list {nearest.__name__} first, or give {cls.__name__} its own `allow=`"
        )


def admits_all_of(allow: object, other: object) -> bool:
    """Return whether the rule `allow` is known to admit everyone whom the rule `other` admits."""
    return allow in (other, ANYONE) or (allow == USERS and other != ANYONE)


def class_guard(cls: type) -> Guard | None:
    """Return the option of an actor class, if it has one."""
    return getattr(cls, "__guard__", None)
