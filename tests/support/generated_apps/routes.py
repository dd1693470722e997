"""The ways from a command to the write that it asks for, and the messages that they take.

A route's `body` is the source of the command's handler, with these placeholders:

    {value}     the argument that holds the value     {write}     the statement that writes it
    {put}       the message that writes it at once    {reply}     the field's value, as a reply
    {later}     the message that carries it to a timer, a worker or another cluster
    {tick}      the message of the timer that counts a tick
    {actor}     the actor's class
"""

from zlib import crc32

from attrs import frozen

from .cases import CANCEL, ENDINGS
from .field_types import NONE, STR, Class


@frozen
class Route:
    body: str
    later: str = ""
    """What runs the write: "timer", "schedule", "returned", one of `EFFECTS`, or a "job", which
    writes to every actor of the class. If empty, the command does. A "roll_call" writes nothing: it is
    a job over a base class, which counts a tick on each sound actor of all plain classes."""
    has_reply: bool = False
    endings: tuple = tuple(ENDINGS)
    is_function: bool = False
    is_guarded: bool = False
    """Whether its nested call applies the guard."""
    worker: str = ""
    """The body of its effect's function, which is async if it awaits. {result} is the result."""
    attempts: int | None = None
    """Of the `Cancelled` that its actor gets in place of a result."""


EFFECTS = {
    "effect": "a worker reports its result",
    "never": "no worker runs it",
    "given up": "its first attempt fails for good, and no method takes its result, so it is kept",
    "cancelled": "it is cancelled before its first attempt",
    "attempt": "it is cancelled during its first attempt, by the command `CANCEL`",
}
UNTIL_CANCELLED = "while not effect_cancelled():\n    sleep(0.02)\n"
REFUSED_ONCE = "if effect_attempt() == 1:\n    raise RetryAfter(0.01, pause=%r)\n"

ANSWER = "answer_roll_call"
AFTER = "after=datetime.timedelta(milliseconds=%d)"
SUCCESSES = ("succeed", "break the invariant")
"""A run of a schedule cancels it, so after any other ending the schedule would go on."""

ROUTES = {
    "put": Route("{write}\nreturn {reply}", has_reply=True),
    "merge": Route("{write}\nreturn {reply}", has_reply=True),
    "delete": Route(
        "{write}\ncontext.delete(cancel_effects=True)",
        endings=("succeed", "reject", "forbid", "raise"),
    ),
    "call": Route("return context.ask(context.key, {put})", has_reply=True),
    "catch": Route("try:\n    context.ask(context.key, {put})\nexcept Exception:\n    pass"),
    "send": Route("context.send(context.key, {put})"),
    "function": Route("return context.ask(actor_key, {put})", has_reply=True, is_function=True),
    "guarded": Route(
        "return context.ask(actor_key, {put}, guarded=True)",
        has_reply=True,
        is_function=True,
        is_guarded=True,
    ),
    "unguarded": Route(
        "return context.ask(actor_key, {put}, guarded=False)", has_reply=True, is_function=True
    ),
    "timer": Route(
        f"context.set_timer({{later}}, {AFTER % 1})\ncontext.set_timer({{tick}}, {AFTER % 2})",
        later="timer",
    ),
    "schedule": Route(
        "self.alarm = context.schedule({later}, every=datetime.timedelta(milliseconds=5))",
        later="schedule",
        endings=SUCCESSES,
    ),
    "cron": Route(
        'self.alarm = context.schedule({later}, "* * * * * *", zone="Europe/Berlin")',
        later="schedule",
        endings=SUCCESSES,
    ),
    "wall_clock": Route(
        'self.alarm = context.schedule({later}, "* 0-59 0-23 * * *", zone="Australia/Lord_Howe")',
        later="schedule",
        endings=SUCCESSES,
    ),
    "job": Route("context.for_each({later}, then={tick})", later="job"),
    "roll_call": Route(
        f"context.for_each(Roster.{ANSWER}(), then={{tick}})",
        later="roll_call",
        endings=("succeed",),
    ),
    "recursion": Route("use_the_whole_stack()\n{write}\nreturn {reply}", has_reply=True),
    "effect": Route(
        "context.start({later}, key=str(context.position))",
        later="effect",
        worker="return {result}",
    ),
    "cancel": Route("context.cancel_effect(context.start({later}))", later="cancelled", attempts=0),
    "outrun": Route(
        "context.start({later})", later="attempt", worker=UNTIL_CANCELLED + "return {result}"
    ),
    "abandon": Route(
        "context.start({later})",
        later="attempt",
        worker=UNTIL_CANCELLED + 'raise PermanentError("cancelled")',
        attempts=1,
    ),
    "interrupt": Route(
        "context.start({later})", later="attempt", worker="await asyncio.Event().wait()", attempts=1
    ),
    "pending": Route("context.start({later})", later="never", endings=("succeed",)),
    "give_up": Route(
        "context.start({later})",
        later="given up",
        endings=("succeed",),
        worker='raise PermanentError("not today")',
    ),
    "delegate": Route(
        "{actor}.at(actor_key).context.start({later})",
        later="given up",
        endings=("succeed",),
        is_function=True,
        worker='raise PermanentError("not today")',
    ),
    "returned": Route("context.post(FAR, context.key, {later})", later="returned"),
}


def roster(actors):
    """The numbers of the plain classes, in the order of their ids, in which a job visits them."""
    plain = (number for number, actor in enumerate(actors) if actor.is_plain)
    return sorted(plain, key=lambda number: crc32(f"@{actors[number].name}".encode()) % 2**15)


def method_name(field, route):
    return field.method if route == "put" else f"{field.method}_by_{route}"


def _carrying(name, field):
    return Class(name, ((field.argument, field.type), ("ending", STR)))


def command_type(actor, field, route):
    """The message of a route's command."""
    if route in ROUTES and ROUTES[route].is_function:
        name = f"{actor.name}_{method_name(field, route)}"
        return Class(name, (("actor_key", actor.declared_key), *_carrying("", field).fields))
    return _carrying(actor.message_name(method_name(field, route)), field)


def later_type(actor, field, route):
    """The message that carries the value to a timer, a worker or another cluster."""
    name = f"{method_name(field, route)}_later"
    is_effect = ROUTES[route].later in EFFECTS
    return _carrying(f"{actor.name}_{name}" if is_effect else actor.message_name(name), field)


def cancel_type(actor):
    return Class(actor.message_name(CANCEL), (("effect_key", STR),))


def reply_type(actor, field):
    """The type of a reply that holds the field's value."""
    if actor.is_plain:
        return field.type
    return Class(f"{actor.name}_{field.method}_reply", (("value", field.type),))


def reply_of(actor, field, value):
    return value if actor.is_plain else reply_type(actor, field).of(value)


def route_reply_type(actor, field, route):
    return reply_type(actor, field) if ROUTES[route].has_reply else NONE


def refusal_type(field):
    """The subclass of `Rejected` that holds the value which was not written."""
    return Class(f"{field.event}Refusal", (("value", field.type),))


def event_type(field):
    return Class(field.event, ((field.argument, field.type),))
