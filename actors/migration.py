"""Migrations: functions that change the state once, in the entry that activates their build.

A migration is an internal command without a key, so its name gets an id from the log when its build
becomes active, and keeps it forever (protocol/assigned_ids.py). So a migration has run exactly if
the log knows its name. machine/machine.py runs migrations, and releases/converting/former_state.py
lets them read the values that their build removes. The inverse of a migration is an internal
command too, which releases/undoing.py runs.
"""

import inspect
import linecache
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from types import FunctionType
from typing import Any, ClassVar, Literal, Protocol, TypeVar, cast, overload

import attrs

from . import _native
from .errors import ContextMisuse, DefinitionError
from .plain.methods import command
from .schema.removals import listed_names
from .versions import mark_inverse

F = TypeVar("F", bound=Callable[..., None])
C = TypeVar("C", bound=Callable[..., object])


@attrs.frozen
class MigrationMark:
    """What `@migration` notes on the message class of its function."""

    source: str
    """The function's source code as it was imported, or "" if its module has no source."""
    again: bool
    repeatable: bool
    overtakes: tuple[str, ...]
    after_rollback: str | None
    after: tuple[str, ...]

    @property
    def on_return(self) -> str | None:
        """What to do if the migration is deployed again after a rollback: "run", "skip", or None if
        the app has not said. `repeatable` stands for "run"."""
        return self.after_rollback or ("run" if self.repeatable else None)


@overload
def migration(function: F, /) -> F: ...
@overload
def migration(
    *,
    was: str | Iterable[str] = (),
    again: bool = False,
    repeatable: bool = False,
    overtakes: str | Iterable[str] = (),
    after_rollback: Literal["run", "skip"] | None = None,
    after: str | Iterable[str] = (),
) -> Callable[[F], F]: ...
def migration(
    function: Any = None,
    /,
    *,
    was: str | Iterable[str] = (),
    again: bool = False,
    repeatable: bool = False,
    overtakes: str | Iterable[str] = (),
    after_rollback: Literal["run", "skip"] | None = None,
    after: str | Iterable[str] = (),
) -> Any:
    """Mark a function that runs once, as a transaction, when an upgrade activates its build.

        class User(Actor[str]):
            name: str = ""
            initial: str = ""

        @migration
        def fill_in_initials() -> None:
            for user in User.all():
                user.initial = user.name[:1]

    No command or query sees the new build before the migration has run. If the migration raises an
    exception, the old build stays active. A migration is identified by its name, and does not run
    on a new cluster. To get the context, give the function a parameter of type `Context`.

    `after`: the names of migrations that must run first when deployed in the same release.

    `was`: its former name, after a rename. `again`: run it even though the same code has run under
    another name. A migration that duplicates an earlier one's code must set `was` or `again`.

    Two more options permit a release that would otherwise be refused. `overtakes`: run without
    waiting for the backfills (background jobs) of the listed migrations. `after_rollback`: what to
    do if this migration is deployed again after a rollback or a revert, either "run" or "skip".
    `repeatable` is an older spelling of `after_rollback="run"`.
    """
    overtaken = listed_names(overtakes, "@migration(overtakes=...)")
    earlier = listed_names(after, "@migration(after=...)")
    if after_rollback not in ("run", "skip", None):
        raise DefinitionError(
            f'@migration(after_rollback={after_rollback!r}): write "run" or "skip"'
        )

    def decorate(function: Any) -> Any:
        method = _as_command(function, was, "a @migration")
        # Keep the source now: by the time of an upgrade, the file may hold other code.
        method.message.__migration__ = MigrationMark(
            source_of(inspect.unwrap(function)),
            again,
            repeatable,
            overtaken,
            after_rollback,
            earlier,
        )
        return method

    return decorate if function is None else decorate(function)


def _as_command(function: Any, was: str | Iterable[str], kind: str) -> Any:
    """Turn a function into an internal command. `kind` describes the function in the error."""
    method: object = cast(Any, command(internal=True, was=was))(function)
    if type(method) is not _native.Method or attrs.fields(method.message):
        raise DefinitionError(
            f"{function.__qualname__}: {kind} is a function outside of any class, whose only "
            "parameter may be a Context"
        )
    return method


def inverse(
    conversion: Callable[..., object],
    /,
    *,
    types: Mapping[str, object] | None = None,
    reinterprets: Iterable[str] = (),
) -> Callable[[C], C]:
    """Mark a function that undoes an upcaster or a migration, so that its release can be rolled back.

        class Wallet(Actor[str], version=1):
            cents: int = 0

            @upcast(from_version=0, drops=["euros"])
            @staticmethod
            def from_euros(fields: Fields) -> Fields:
                return {"cents": 100 * fields["euros"]}

            @inverse(from_euros)
            @staticmethod
            def to_euros(fields: Fields) -> Fields:
                return {"euros": fields["cents"] // 100}

    An upcaster's inverse takes the fields that the upcaster returns, and returns those that it takes.
    It runs whenever a build with the lower version takes over. `types` and `reinterprets` work as in
    `@upcast`.

    A migration's inverse is a function like the migration. It runs in a rollback, before the inverses
    of upcasters, and the migration then counts as not run. It may change and delete actors, assign to
    `former(actor)`, and call `take_timers` and `restore_timer`. It must not emit events, or start
    effects or jobs.

    Each result is converted forward again. If that does not give the stored value, as with 1,050 cents
    above, the rollback is refused without `--drop-values`.
    """
    # `conversion` is either a migration, which has a message class, or an upcaster, which may be
    # wrapped in a staticmethod or a classmethod.
    message = cast(Any, conversion.message if isinstance(conversion, _native.Method) else None)
    upcaster: Any = getattr(conversion, "__func__", conversion)
    is_migration = "__migration__" in getattr(message, "__dict__", ())
    if not is_migration and not hasattr(upcaster, "__upcasts__"):
        raise DefinitionError("@inverse(...): give the upcaster or the migration that it undoes")
    if is_migration and (types or reinterprets):
        raise DefinitionError("@inverse(...): `types` and `reinterprets` are only for an upcaster")

    def decorate(function: Any) -> Any:
        if not is_migration:
            mark_inverse(function, upcaster, types, reinterprets)
            return function
        if "__inverse__" in vars(message):
            raise DefinitionError(f"the migration {message.__name__} has two inverses: keep one")
        method = _as_command(function, (), "the inverse of a migration")
        # Wrap it in a tuple, since a method that is a class attribute would be bound when it is
        # read.
        message.__inverse__ = (method,)
        return method

    return decorate


def source_of(function: FunctionType) -> str:
    """Return the source code of a function, or "" if its module has no source."""
    code = function.__code__
    lines: list[str] = []
    # Ask the module's loader first, since a build from the log may have no file.
    with suppress(KeyError, AttributeError, ImportError):
        spec = function.__globals__["__spec__"]
        lines = [f"{line}\n" for line in spec.loader.get_source(spec.name).split("\n")]
    if not lines:
        linecache.checkcache(code.co_filename)
        lines = linecache.getlines(code.co_filename)
    return "".join(inspect.getblock(lines[code.co_firstlineno - 1 :]))


@attrs.frozen
class FormerTimer:
    """A timer of the previous build, as `take_timers` returns it.

    ```python
    def describe(timer: FormerTimer) -> str:
        return f"at {timer.due}, with {timer.arguments}"
    ```
    """

    id: int
    due: datetime
    arguments: dict[str, Any]
    """By name."""
    cron: str | None = None
    """For a recurring timer, `cron`, `every`, `zone` and `catch_up` hold what was passed to
    `Context.schedule`."""
    every: timedelta | None = None
    zone: str | None = None
    catch_up: bool = True


class PreviousBuild(Protocol):
    """The access of a migration to the previous build's fields and timers
    (releases/converting/former_state.py)."""

    def fields_of(self, actor: Any) -> Any: ...
    def take_timers(self, actor: Any, method: str) -> list[FormerTimer]: ...
    def restore_timer(self, timer: FormerTimer, method: str, arguments: dict[str, Any]) -> None: ...


class Migrating:
    """The holder of the previous build while a migration runs. A class variable is safe, since one
    thread runs all handlers of a process."""

    previous: ClassVar[PreviousBuild | None] = None


def former(actor: object) -> Any:
    """In a migration: the fields that an `Actor` had in the previous build, as attributes. They
    include those that the new build removes.

        class User(Actor[str]):
            cities: list[str] = []

        @migration
        def allow_several_cities() -> None:
            for user in User.all():
                user.cities = [former(user).city]

    The values are copies. Objects in them use the new build's classes, matched by name. An object
    becomes a `SimpleNamespace` if its class is gone or has lost fields. A member of a removed enum
    becomes its plain value. Enum members and NamedTuple fields are matched by name too.

    If a field is unchanged, or an upcaster has converted it, read it from the actor itself.
    Otherwise the build is refused.

    In the `@inverse` of a migration, assign to these attributes to refill the older build's fields.
    """
    return _previous("former").fields_of(actor)


def take_timers(actor: object, method: str) -> list[FormerTimer]:
    """In a migration, cancel and return an actor's timers for one method, earliest first. This
    covers only timers that the previous build set. The new build need not have that method.

        class Order(Actor[str]):
            @timer
            def cancel(self) -> None: ...

        @migration
        def cancel_instead_of_expiring() -> None:
            for order in Order.all():
                for old in take_timers(order, "expire"):
                    order.context.set_timer(Order.cancel(), at=old.due)

    The method's schedules are cancelled and returned too. A schedule has `old.cron` or `old.every`
    set: recreate it with `Context.schedule` instead of `set_timer`.
    """
    return _previous("take_timers").take_timers(actor, method)


def restore_timer(timer: FormerTimer, method: str, arguments: dict[str, Any]) -> None:
    """In the `@inverse` of a migration, give a timer from `take_timers` to a method of the older build.
    The timer keeps its id, its due time and its schedule.

        def in_euros(timer: FormerTimer) -> None:
            restore_timer(timer, "refund", {"euros": timer.arguments["cents"] // 100})
    """
    _previous("restore_timer").restore_timer(timer, method, arguments)


def _previous(name: str) -> PreviousBuild:
    if Migrating.previous is None:
        raise ContextMisuse(f"`{name}` works only in a @migration, from cluster version 8 on")
    return Migrating.previous
