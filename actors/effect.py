"""Effects: side effects that a handler requests, such as charging a card or sending mail.

    @effect(id=30, retry=Retry(first_s=1, most_s=300, give_up_after_s=86_400))
    class Charge(Effect[Charged | Declined]):
        cents: int

    @runs(Charge)
    async def charge(effect: Charge, key: str) -> Charged | Declined: ...

`context.start(Charge(100))` adds the effect to the state. A worker process runs it, retrying as
needed and always with the same key, and the actor's `@on_result` method gets exactly one result.
This file has the declarations; machine/requests/effects.py has what happens in the log, and runtime/worker/
runs the functions.
"""

from collections.abc import Callable, Generator, Iterable, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from inspect import iscoroutinefunction
from math import ceil, isfinite
from typing import Any, ClassVar, Generic, Literal, TypeVar, cast, dataclass_transform, overload
from uuid import UUID, uuid5

import attrs

from .checks.notices.refusals import refuse_new_code
from .codec.records import field_names, is_model
from .errors import ContextMisuse, DefinitionError
from .limits import SECOND_NS
from .message import message_decorator

Result_co = TypeVar("Result_co", covariant=True)
C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., object])
PauseScope = Literal["class", "group", "url"]
"""Which other effects pause when one has failed: all of its class, its group or its URL."""
RECEIVER_SCOPE: PauseScope = "url"
"""The scope of the effects that go to the same receiver. Only webhooks use it, and logs call it
"url"."""

SECONDS_MAX = 10 * 366 * 86_400
PER_SECOND_MIN, PER_SECOND_MAX = 0.00001, 1_000_000
HEARTBEAT_TIMEOUT_MIN_S = 3
"""The shortest heartbeat timeout. Workers renew their leases every second."""
KEY_NAMESPACE = UUID("6c656674-666f-4c64-a566-666563747321")
"""The namespace of the UUIDs that are made from effects' names. External services remember those
keys, so it must never change."""


class Effect(Generic[Result_co]):
    """The base class of side effects, which a handler starts and a worker runs outside the log.

        @effect
        class Charge(Effect[str]):
            card: str
            cents: int

    Start one with `context.start(Charge(card, 500), key=f"charge-{order}")`, and implement it with
    `@runs`. The type parameter is the result type, which can be any supported field type. If you
    give `@effect` an id, the result type must be a message class, a union, or None.
    """

    __slots__ = ()


@attrs.frozen
class GaveUp:
    """The result of an effect that was abandoned, for example after its retry deadline or by an
    operator. A failed attempt may still have reached the external system. To find out, search that
    system's records for `key`, the effect's idempotency key.

    ```python
    def describe(result: str | GaveUp) -> str:
        return f"failed: {result.last_error}" if isinstance(result, GaveUp) else result

    assert describe(GaveUp(last_error="timeout")) == "failed: timeout"
    ```
    """

    key: str = ""
    attempts: int = 0
    last_error: str = ""

    def __bool__(self) -> bool:
        """Raise inside the @on_result method that gets this result, since `if result:` would take
        it for a success."""
        if self is _Delivery.untestable:
            raise ContextMisuse(
                "the result is GaveUp, which is neither true nor false: test "
                "`isinstance(result, GaveUp)` first, or `is not None` for an optional failure"
            )
        return True


class _Delivery:
    """The `GaveUp` that is being delivered to an @on_result method right now, if any."""

    untestable: ClassVar[GaveUp | None] = None


@contextmanager
def without_truth(result: GaveUp) -> Generator[None]:
    """Within this block, make a truth test of this one object raise."""
    _Delivery.untestable = result
    try:
        yield
    finally:
        _Delivery.untestable = None


@attrs.frozen
class Cancelled(GaveUp):
    """The result of an effect that its actor cancelled with `context.cancel_effect`. If `attempts` is
    0, it never ran. Otherwise a failed attempt may have reached the external system, as with any
    `GaveUp`.

    ```python
    def never_ran(result: str | GaveUp) -> bool:
        return isinstance(result, Cancelled) and result.attempts == 0

    assert never_ran(Cancelled())
    ```
    """


class PermanentError(Exception):
    """Raise this in an effect's function if no attempt can succeed. The actor gets `GaveUp` at
    once.

    ```python
    @runs(SendMail)
    def send(mail: SendMail, key: str) -> str:
        if "@" not in mail.to:
            raise PermanentError("not an email address")
        return "sent"
    ```
    """


class RetryAfter(Exception):
    """Raise this in an effect's function to fail the attempt and delay the next by at least `seconds`.

    ```python
    def check(status: int) -> None:
        if status == 429:
            raise RetryAfter(60, "rate limited", pause="class")
    ```

    With `pause`, the other effects of its class, or of its group, wait too: on all workers, and for
    at most five minutes.
    """

    pause: PauseScope | None = None

    def __init__(
        self, seconds: float, reason: str = "", *, pause: Literal["class", "group"] | None = None
    ) -> None:
        if pause not in ("class", "group", None):
            raise ValueError(f'RetryAfter(pause={pause!r}): must be "class" or "group"')
        self.pause = pause
        self.seconds = max(0.0, min(float(seconds), SECONDS_MAX))
        super().__init__(f"{reason}{'; ' if reason else ''}retry after {self.seconds:g} s")


@attrs.frozen(kw_only=True)
class Retry:
    """An effect's retry policy: exponential backoff from `first_s`, doubling up to `most_s`.

    Workers add jitter by shortening each delay by up to a quarter. With `give_up_after_s=None`, the
    effect is retried forever. Avoid that for payments: providers expire idempotency keys, so a late
    retry could pay twice.

        @effect(retry=Retry(first_s=5, give_up_after_s=3600))
        class SendText(Effect[str]):
            to: str
    """

    first_s: float = 1
    most_s: float = 300
    give_up_after_s: float | None = 86_400

    def __attrs_post_init__(self) -> None:
        _check_seconds("Retry(first_s=", self.first_s)
        _check_seconds("Retry(most_s=", self.most_s)
        if self.give_up_after_s is not None:
            _check_seconds("Retry(give_up_after_s=", self.give_up_after_s)

    def backoff_ns(self, attempts: int) -> int:
        """The delay after this many attempts."""
        doubled = round(self.first_s * SECOND_NS) << min(attempts - 1, 64)
        return min(doubled, round(max(self.first_s, self.most_s) * SECOND_NS))


@attrs.frozen
class EffectOptions:
    """What `@effect` knows about its class, stored on the class as `__effect__`."""

    retry: Retry
    lease_s: float
    group: str | None = None
    per_second: float | None = None
    heartbeat_timeout_s: float | None = None

    @property
    def interval_ns(self) -> int:
        """The mean time between the starts of two attempts at the class's rate, or 0 if it has no
        rate."""
        return ceil(SECOND_NS / self.per_second) if self.per_second else 0


@overload
def effect(cls: C, /) -> C: ...
@overload
def effect(
    *,
    id: int | None = None,
    retry: Retry | None = None,
    lease_s: float = 30,
    heartbeat_timeout_s: float | None = None,
    group: str | None = None,
    per_second: float | None = None,
    version: int = 0,
    oldest: int = 0,
    was: str | Iterable[str] = (),
) -> Callable[[C], C]: ...
@dataclass_transform(frozen_default=True, field_specifiers=(attrs.field,))
def effect(
    cls: Any = None,
    /,
    *,
    id: int | None = None,
    retry: Retry | None = None,
    lease_s: float = 30,
    heartbeat_timeout_s: float | None = None,
    group: str | None = None,
    per_second: float | None = None,
    version: int = 0,
    oldest: int = 0,
    was: str | Iterable[str] = (),
) -> Any:
    """Declare an effect class. `id`, `version`, `oldest` and `was` are as for `@message`.

    A pydantic model is written `class SendMail(BaseModel, Effect[str])`.

    `retry` is its retry policy. `lease_s` is the timeout for one attempt, after which another
    worker gets the effect.

        @effect(lease_s=10)
        class SendMail(Effect[str]):
            to: str

    With `heartbeat_timeout_s`, an attempt also ends once its worker has been silent for that long.
    The worker may only be cut off, so declare this only if two attempts may overlap.

    `group` names a field. Effects with different values in it take turns, so that one tenant's
    backlog does not delay the others. `per_second` is the mean rate at which attempts of this class
    may start in the whole cluster. Half a second's worth may start at once.

        @effect(group="team", per_second=10)
        class SendText(Effect[str]):
            team: str
    """
    _check_seconds(f"@effect(id={id}, lease_s=", lease_s)
    if heartbeat_timeout_s is not None:
        _check_heartbeat(heartbeat_timeout_s, lease_s)
    if not isinstance(cast(object, retry), Retry | None):
        refuse_new_code(
            f"@effect(retry={retry!r}) is not a retry policy",
            "Pass one such as `Retry(give_up_after_s=60)`. To stop after the first failure, raise "
            "PermanentError in the effect's function",
        )
    if per_second is not None:
        _check_rate(per_second)
    as_message = message_decorator(id, version, oldest, was, takes_models=True)

    def decorate(cls: C) -> C:
        if Effect not in cls.__bases__:
            name = cls.__qualname__
            raise DefinitionError(
                f"{name}: declare its result type, `class {name}(Effect[Result])`"
            )
        defined: Any = as_message(cls)
        if group is not None:
            _check_group(defined, group)
        defined.__effect__ = EffectOptions(
            retry or Retry(), lease_s, group, per_second, heartbeat_timeout_s
        )
        return defined

    return decorate if cls is None else decorate(cls)


def is_effect(cls: object) -> bool:
    """Return whether `@effect` has made this class."""
    return isinstance(cls, type) and "__effect__" in vars(cls)


def options_of(cls: type) -> EffectOptions:
    """Return the options of an effect class."""
    return vars(cls)["__effect__"]


def options_by_id(messages: Mapping[int, type]) -> dict[int, EffectOptions]:
    """Return the options of the effect classes among an app's messages."""
    return {id: options_of(cls) for id, cls in messages.items() if is_effect(cls)}


def has_heartbeats(messages: Mapping[int, type]) -> bool:
    """Return whether any effect class among an app's messages has a heartbeat timeout."""
    return any(options.heartbeat_timeout_s for options in options_by_id(messages).values())


def patience_ns(cls: type) -> int | None:
    """Return how long after its start an effect of this class is given up, or None if never."""
    after_s = options_of(cls).retry.give_up_after_s
    return None if after_s is None else round(after_s * SECOND_NS)


def named_key(name: str) -> str:
    """Return the key that `context.start(..., key=name)` gives an effect."""
    return str(uuid5(KEY_NAMESPACE, name))


def is_named_key(key: str) -> bool:
    """Return whether `named_key` has made this key. Those are UUIDs of version 5, and all other
    keys have version 4."""
    return UUID(key).version == 5


def runs(
    cls: type[Effect[Any]], /, *, concurrency: int | None = None, interrupt: bool = False
) -> Callable[[F], F]:
    """Mark the function, sync or async, that `leftfold work` calls to run effects of this class.

        @runs(SendMail)
        def send(mail: SendMail, key: str) -> str:
            return f"sent to {mail.to}"  # pass `key` to the mail service as an idempotency key

    If the function raises, it is retried later with the same key. `concurrency` limits how many
    effects of this class one worker runs at once. With `interrupt`, an async function gets
    `CancelledError` when its effect is cancelled.
    """
    if concurrency is not None and (type(concurrency) is not int or concurrency < 1):
        raise DefinitionError(f"@runs(concurrency={concurrency!r}): must be a positive integer")
    if not is_effect(cls):
        raise DefinitionError(f"@runs({cls!r}): pass a class decorated with @effect")

    def decorate(function: Any) -> Any:
        if interrupt:
            if not iscoroutinefunction(function):
                raise DefinitionError(
                    f"@runs({cls.__name__}, interrupt=True): only an async function can be "
                    "interrupted; any other can check effect_cancelled()"
                )
            function.__interrupted__ = (*getattr(function, "__interrupted__", ()), cls)
        function.__runs__ = (*effects_run_by(function), cls)
        function.__concurrency__ = getattr(function, "__concurrency__", {}) | {cls: concurrency}
        return function

    return decorate


def effect_cancelled() -> bool:
    """Return whether the running effect can stop early. True means that the effect was
    cancelled, its actor was deleted, or another attempt has delivered a result.

        @runs(SendMail)
        def send(mail: SendMail, key: str) -> str:
            if effect_cancelled():
                raise PermanentError("cancelled")
            return "sent"

    This call does not block, and sees a cancellation within about a second. If your function then
    raises, the actor gets `Cancelled`. If the function returns a result, the actor gets that
    result.
    """
    attempt = running_attempt.get(None)
    return attempt is not None and attempt.is_cancelled


def effect_attempt() -> int:
    """In an effect's function: the number of this attempt, beginning with 1.

        @runs(SendMail)
        def send(mail: SendMail, key: str) -> str:
            provider = "main" if effect_attempt() <= 3 else "fallback"
            return f"sent by {provider}"

    The count includes attempts whose worker died. Counting can start over, for example after a
    restore, so use the effect's key to detect duplicates. Outside a worker, such as in a test, the
    count is 1.
    """
    attempt = running_attempt.get(None)
    return 1 if attempt is None else attempt.number


@attrs.define(eq=False)
class Attempt:
    """What a worker tells the function of an effect while it runs."""

    key: str
    is_cancelled: bool = False
    interrupt: Callable[[], None] | None = None
    number: int = 1


running_attempt = ContextVar[Attempt]("running_attempt")


def is_interruptible(function: object, cls: type) -> bool:
    """Return whether `@runs` has recorded `interrupt=True` on a function for this class."""
    return cls in getattr(function, "__interrupted__", ())


def effects_run_by(function: object) -> tuple[type, ...]:
    """Return the effect classes that `@runs` has recorded on a function."""
    return getattr(function, "__dict__", {}).get("__runs__", ())


def concurrency_of(function: object, cls: type) -> int | None:
    """Return the limit that `@runs` has recorded on a function for this class, if any."""
    return getattr(function, "__concurrency__", {}).get(cls)


def _check_heartbeat(timeout_s: Any, lease_s: float) -> None:
    if type(timeout_s) not in (int, float) or not HEARTBEAT_TIMEOUT_MIN_S <= timeout_s < lease_s:
        raise DefinitionError(
            f"@effect(heartbeat_timeout_s={timeout_s!r}): must be at least "
            f"{HEARTBEAT_TIMEOUT_MIN_S} seconds, and less than lease_s, which is {lease_s:g}"
        )


def _check_rate(per_second: Any) -> None:
    if type(per_second) not in (int, float) or not PER_SECOND_MIN <= per_second <= PER_SECOND_MAX:
        raise DefinitionError(
            f"@effect(per_second={per_second!r}): must be a number from {PER_SECOND_MIN:.5f} to "
            f"{PER_SECOND_MAX:,}"
        )


def _check_group(cls: Any, group: object) -> None:
    names = [*cls.model_fields] if is_model(cls) else field_names(cls)
    if group not in names:
        raise DefinitionError(
            f"{cls.__qualname__}: group={group!r} must name one of its fields: "
            f"{', '.join(names) or 'it has none'}"
        )


def _check_seconds(where: str, value: Any) -> None:
    if type(value) not in (int, float) or not isfinite(value) or not 0.001 <= value <= SECONDS_MAX:
        raise DefinitionError(f"{where}{value!r}): must be in seconds, from 0.001 to ten years")
