"""The context of cluster versions 1 to 5: whatever came later fails as it did in those releases.

A handler's error reaches its reply, so the class keeps the name `Context`, and each error keeps the
words that Python itself used when the attribute or the argument did not exist.

This class is the old side of the rules `calendar_time`, `effects_cancelled` and `private_events`.
Nothing asks for these rules by name: they came with `transactions`, which chooses the context.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta
from random import Random
from typing import Any
from uuid import UUID

from ... import context
from ...context import CancelTimer, Emit
from ...effect import Effect
from ...errors import ContextMisuse


def _absent(name: str) -> AttributeError:
    return AttributeError(f"'Context' object has no attribute '{name}'")


def _unexpected(method: str, name: str) -> TypeError:
    return TypeError(f"Context.{method}() got an unexpected keyword argument '{name}'")


class Context(context.Context):
    """A context without transactions, calendar time, private events or cancellation."""

    __slots__ = ()
    __module__ = context.__name__

    @property
    def now(self) -> datetime:
        raise _absent("now")

    @property
    def due(self) -> datetime:
        raise _absent("due")

    @property
    def secure_rng(self) -> Random:
        raise _absent("secure_rng")

    def ask(self, key: Any, command: Any = None, *, guarded: bool | None = None) -> Any:
        raise _absent("ask")

    def query(self, key: Any, query: Any = None, *, guarded: bool | None = None) -> Any:
        raise _absent("query")

    def delete(self, *, cancel_effects: bool = False) -> None:
        raise _absent("delete")

    def for_each(self, command: object, /, *, then: object = None, **filters: Any) -> int:
        raise _absent("for_each")

    def _check_jobs(self, name: str) -> None:
        raise _absent(name)

    def schedule(
        self,
        message: object,
        cron: str | None = None,
        *,
        every: timedelta | None = None,
        zone: str | None = None,
        catch_up: bool = True,
    ) -> int:
        raise _absent("schedule")

    def set_timer(
        self,
        message: object,
        *,
        at_ns: int | None = None,
        after_ns: int | None = None,
        at: datetime | None = None,
        after: timedelta | None = None,
    ) -> int:
        if at is not None or after is not None:
            raise _unexpected("set_timer", "after" if at is None else "at")
        route = self._timer_route(message)
        if (at_ns is None) == (after_ns is None):
            raise ContextMisuse("set_timer takes either at_ns or after_ns")
        deadline_ns = at_ns if after_ns is None else self.time_ns + after_ns
        if type(deadline_ns) is not int or not 0 <= deadline_ns <= context.INT64_MAX:
            raise ContextMisuse(context.WRONG_TIME)
        return self._put_timer(deadline_ns, route, route.message_id, message)

    def cancel_timer(self, id: int) -> None:
        self._check_handler("cancel_timer")
        assert self._actor is not None
        # An effect's key cancels nothing, but counts as an output.
        self._put(CancelTimer(0 if isinstance(id, str) else id, self._actor.id, self._key))

    def start(self, effect: Effect[Any], *, key: str | None = None) -> str:
        if key is not None:
            raise _unexpected("start", "key")
        return super().start(effect)

    def cancel_effect(self, key: str | UUID) -> None:
        self._check_handler("cancel_effect")
        raise ContextMisuse("cancel_effect needs cluster version 6")

    def _emit_to(self, event: object, output: Emit, to: Iterable[str | None] | None) -> None:
        # The event must not go out as a public one.
        raise _unexpected("emit", "to")
