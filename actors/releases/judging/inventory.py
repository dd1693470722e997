"""The inventory: every part of the state that holds an app's values or messages.

Besides the actors, the state holds messages in timers, effects, jobs, events and more. A new build
may fail to read any of them. Each `Part` says how to find its messages, and what is at *stake* if
one would be harmed. A pending effect must survive, for example, while a stored answer can be given
up.

The strict judge, and whatever predicts its verdict, goes through the actors and through `PARTS`.
Each field of the state must be named here, even if only to say why it needs no check. A test fails
for one that is not.
"""

from collections.abc import Callable, Collection, Iterable
from enum import Enum, IntEnum, auto
from typing import Any

from attrs import evolve, frozen

from ...machine_state.state import State
from ...protocol.rules import Rules
from ...schema.field_compatibility import Schema
from ..converting import stored_messages
from ..converting.stored_messages import Item, Message

ACTORS = ("actors",)
"""The fields that a judge's checks of the actors cover."""
UNCHECKED = {
    "sessions": "a kept reply goes only to the process that has asked for it, whose code is the same",
    "quarantined timers.parked streams": "they hold errors and positions as text",
    "timers.schedules timers.effects jobs.by_owner": "they refer to other parts",
    "jobs.queues jobs.queued_keys jobs.deleted jobs._running_by_type": "they refer to other parts",
    "jobs._missed": "it is derived from the ended jobs",
    "build previous_build withdrawn_build unchecked_build build_parts": "they describe code",
    "ids migrations fingerprints build_refusal writer_python": "they describe code",
    "former_events former_keys previous_code": "they describe code",
    "actors_count index time_ns jumps_ns digest timers.next_id": "they are leftfold's own numbers",
    "history restore forgetting creations": "they are leftfold's own numbers",
    "timers.throttles": "it holds times, and names that last for minutes",
    "resumed_ns overrun_ns reading_ns": "they are times of the log",
    "first_events": "it holds positions in the log",
    "random_key uuid_key": "they are leftfold's own secrets",
}
"""The fields of the state that no build reads differently, and why."""


class Harm(IntEnum):
    """What the new build would do to a value."""

    DROPPED = auto()
    """The value's field is gone, or an upcaster leaves it out."""
    REPLACED = auto()
    """The value's field is gone, and a new one of the same type gets a default: probably a
    rename."""
    UNREADABLE = auto()
    RETIRED = auto()
    """The value is a member that its enum has lost, and a later build could give its number another
    meaning."""
    MISREAD = auto()
    """The value would be decoded without an error, and mean something else."""
    CHANGED = auto()
    """A hook or a decoder would replace the value, or merge it with another."""


class Stake(Enum):
    """What happens to a release that would harm an item of a part."""

    UNDER_WAY = auto()
    """The item cannot be given up. An operator can consent only to the loss of fields."""
    OWED = auto()
    """The build is refused, unless an operator consents to giving the item up."""
    SPARE = auto()
    """The item is given up, and operators are told."""


@frozen(kw_only=True)
class Part:
    """A part of the state that holds messages. A *thing* is one of its items, such as a timer."""

    noun: str
    fields: str
    """The fields of the state that hold this part, separated by spaces."""
    classes: Callable[[Schema], set[int]]
    """Returns the ids of the messages that it can hold under a schema."""
    items: Callable[[State, Collection[int]], Iterable[Item]]
    """Yields at least those of its items that hold one of these messages."""
    stake: Stake
    harms: frozenset[Harm] = frozenset(Harm)
    """The kinds of harm that matter to this part."""
    remedy: str = ""
    rollback_remedy: str = ""
    """The advice in the refusal of a rollback. It is empty if an operator can only wait."""
    give_up: Callable[[State, Any], None] | None = None
    """A function that makes sure that nothing decodes a thing again."""
    rewrite: Callable[[State, Any, list[Message | None]], None] | None = None
    """A function that replaces the messages of a thing, except where the list has None."""
    replace: Callable[[State, list[tuple[Any, Message]]], None] | None = None
    """A function that gives each of several things another message. Only the parts that clients
    read have it."""
    is_empty: Callable[[State], bool] = lambda _: False
    """A quick test that returns True only if the part has no items. Its classes, which may be
    thousands, then need no comparison."""

    @property
    def harms_of_rollback(self) -> frozenset[Harm]:
        """The harms that count in a rollback. It is no harm if an event holds a member that the
        older enum lacks, since a later release can read that event again (former_events.py)."""
        if Harm.UNREADABLE in self.harms or self.stake is Stake.SPARE:
            return self.harms
        return self.harms - {Harm.RETIRED}


# The classes that a part can hold


def _taken_by(schema: Schema, *kinds: str) -> set[int]:
    """Return the messages that a method of one of these kinds takes: "handler" for a command, or
    "on_timer" for a timer. Migrations are left out."""
    return {
        int(id)
        for id, message in schema["messages"].items()
        if message.get("taken", {}).get("kind") in kinds and "migration" not in message
    }


def _timer_classes(schema: Schema) -> set[int]:
    return _taken_by(schema, "on_timer")


def _command_classes(schema: Schema) -> set[int]:
    return _taken_by(schema, "handler")


def _job_classes(schema: Schema) -> set[int]:
    return _taken_by(schema, "handler", "on_timer")


def _event_classes(schema: Schema) -> set[int]:
    return {id for actor in schema["actors"].values() for id in actor["emits"]}


def _reply_classes(schema: Schema) -> set[int]:
    messages = schema["messages"]
    return {
        reply for id in _command_classes(schema) for reply in messages[str(id)]["replies"] if reply
    }


def effect_classes(schema: Schema) -> set[int]:
    """Return the ids of the effects and the posted commands, without their results."""
    return {id for actor in schema["actors"].values() for id in actor.get("results", ())}


def _effect_and_result_classes(schema: Schema) -> set[int]:
    """Return the effects and their possible results. A schema does not say which class is an
    effect's result, so any that could be one counts."""
    effects = effect_classes(schema)
    # A reply of a plain type travels in a *box*, a generated class called `<method>:reply`. A class
    # that is no box, and that no method takes, could be any effect's result.
    boxes = {schema["messages"][str(id)]["name"] + ":reply" for id in effects}
    results = {
        int(id)
        for id, message in schema["messages"].items()
        if message["name"] in boxes or not ("boxed" in message or "taken" in message)
    }
    return effects | results if effects else set()


# The parts

SILENT_HARMS = frozenset((Harm.REPLACED, Harm.RETIRED, Harm.MISREAD))
"""The harms that raise no error when the message is decoded. Events and stored answers are only
read by clients, so these harms matter most there. message_check.py adds others for events."""
ADD_AN_UPCASTER = "give the event a new version and an @upcast"

TIMERS = Part(
    noun="pending timer",
    fields="timers.by_id",
    classes=_timer_classes,
    items=stored_messages.pending_timers,
    # It has no `give_up`: the judge sets timers aside itself, since a migration may take them over.
    stake=Stake.OWED,
    remedy="keep it until all such timers have fired, declare a rename with `was=` or `Was`, or "
    "call `take_timers` in a @migration",
    rewrite=stored_messages.rewrite_timer,
    is_empty=lambda state: not state.timers.by_id,
)
EFFECTS = Part(
    noun="pending effect",
    fields="timers.by_id",
    classes=_effect_and_result_classes,
    items=stored_messages.pending_effects,
    stake=Stake.UNDER_WAY,
    remedy="keep it until `leftfold effects` lists none, or add a version and an @upcast",
    rewrite=stored_messages.rewrite_timer,
    is_empty=lambda state: not state.timers.effects.by_key,
)
EVENTS = Part(
    noun="retained event",
    fields="events",
    classes=_event_classes,
    items=stored_messages.other_events,
    stake=Stake.OWED,
    harms=SILENT_HARMS,
    remedy=f"keep it as it was, declare a rename with `Was`, or {ADD_AN_UPCASTER}",
    give_up=stored_messages.give_up_event,
    replace=stored_messages.replace_events,
)
HELD_EVENTS = Part(
    noun="unexported event",
    fields="events",
    classes=_event_classes,
    items=stored_messages.held_events,
    stake=Stake.UNDER_WAY,
    harms=SILENT_HARMS,
    remedy=f"wait until the exporters have caught up, or {ADD_AN_UPCASTER}",
    rollback_remedy="wait until the exporters have caught up",
    replace=stored_messages.replace_events,
)
DROPPED_TIMERS = Part(
    noun="dropped timer",
    fields="timers.dropped_timers",
    classes=_timer_classes,
    items=stored_messages.dropped_timers,
    stake=Stake.OWED,
    remedy="keep it until `leftfold parked` lists none, or declare a rename with `was=` or `Was`",
    rollback_remedy="retry or discard those that `leftfold parked` lists",
    give_up=stored_messages.give_up_dropped,
    rewrite=stored_messages.rewrite_dropped,
    is_empty=lambda state: not state.timers.dropped_timers,
)
DROPPED_RESULTS = Part(
    noun="dropped result",
    fields="timers.dropped",
    classes=_effect_and_result_classes,
    items=stored_messages.dropped_results,
    stake=Stake.OWED,
    remedy="keep it until `leftfold parked` lists none, or add a version and an @upcast",
    rollback_remedy="retry or discard those that `leftfold parked` lists",
    give_up=stored_messages.give_up_dropped,
    rewrite=stored_messages.rewrite_dropped,
    is_empty=lambda state: not state.timers.dropped,
)
GIVEN_UP_EFFECTS = Part(
    noun="given-up effect",
    fields="timers.given_up",
    classes=effect_classes,
    items=stored_messages.given_up_effects,
    stake=Stake.OWED,
    remedy="keep it until `leftfold effects --given-up` lists none, or add a version and an @upcast",
    rollback_remedy="retry or discard those that `leftfold effects --given-up` lists",
    give_up=stored_messages.give_up_dropped,
    rewrite=stored_messages.rewrite_given_up,
    is_empty=lambda state: not state.timers.given_up,
)
PARTS = (
    TIMERS,
    EFFECTS,
    EVENTS,
    HELD_EVENTS,
    Part(
        noun="running job",
        fields="jobs.running",
        classes=_job_classes,
        items=stored_messages.running_jobs,
        stake=Stake.UNDER_WAY,
        remedy="keep it until you have finished or discarded all such jobs with `leftfold jobs`",
        rollback_remedy="wait for all such jobs, or stop them with `leftfold jobs --cancel`",
        rewrite=stored_messages.rewrite_job,
        is_empty=lambda state: not state.jobs.running,
    ),
    Part(
        noun="unfinished job",
        fields="jobs.ended jobs.debts",
        classes=_job_classes,
        items=stored_messages.debts,
        stake=Stake.OWED,
        remedy="keep it until you have finished or discarded all such jobs with `leftfold jobs`",
        give_up=stored_messages.give_up_job,
        rewrite=stored_messages.rewrite_job,
        is_empty=lambda state: not state.jobs.debts,
    ),
    Part(
        noun="ended job",
        fields="jobs.ended jobs._expiring",
        classes=_job_classes,
        items=stored_messages.incomplete_jobs,
        stake=Stake.SPARE,
        give_up=stored_messages.give_up_job,
        rewrite=stored_messages.rewrite_job,
        is_empty=lambda state: not state.jobs.ended,
    ),
    DROPPED_TIMERS,
    DROPPED_RESULTS,
    GIVEN_UP_EFFECTS,
    Part(
        noun="leaving command",
        fields="wills",
        classes=_command_classes,
        items=stored_messages.wills,
        stake=Stake.OWED,
        remedy="keep the method until its users have left, and add one with a new name",
        give_up=stored_messages.give_up_will,
        rewrite=stored_messages.rewrite_will,
        is_empty=lambda state: not state.wills.by_owner,
    ),
    Part(
        noun="stored answer",
        fields="receipts",
        classes=_reply_classes,
        items=stored_messages.receipts,
        stake=Stake.SPARE,
        harms=SILENT_HARMS,
        give_up=stored_messages.give_up_receipt,
        replace=stored_messages.replace_replies,
    ),
)


def parts_at_stake(rules: Rules) -> list[Part]:
    """Return `PARTS`, with the stakes that they have under these rules."""
    spare = [] if rules.owed_work_kept else [DROPPED_TIMERS, DROPPED_RESULTS]
    if not rules.given_up_effects_guarded:
        spare.append(GIVEN_UP_EFFECTS)
    return [evolve(part, stake=Stake.SPARE) if part in spare else part for part in PARTS]
