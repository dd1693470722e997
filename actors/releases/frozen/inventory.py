"""The parts of the state in which the frozen rules look for messages, and what is at stake in each."""

from collections.abc import Callable, Collection, Iterable
from enum import Enum, IntEnum, auto
from typing import Any

from attrs import frozen

from ...machine_state.state import State
from ...schema.field_compatibility import Schema
from ..converting import stored_messages
from ..converting.stored_messages import Item


class Harm(IntEnum):
    """What the new build would do to a value."""

    DROPPED = auto()
    """Its field is gone, or an upcaster leaves it out."""
    REPLACED = auto()
    """Its field is gone, and a new one of the same type gets a default: probably a rename."""
    UNREADABLE = auto()
    RETIRED = auto()
    """It is a member that its enum has lost, and whose value a later build could use again."""
    MISREAD = auto()
    """It would be decoded without an error, and mean something else."""


class Stake(Enum):
    """What it means for a build that it would harm an item."""

    UNDER_WAY = auto()
    """The item cannot be given up. An operator can consent only to the loss of fields."""
    OWED = auto()
    """The build is refused, unless an operator consents to giving the item up."""
    SPARE = auto()
    """The item is given up, and operators are told."""


@frozen(kw_only=True)
class Part:
    """A part of the state that holds messages."""

    noun: str
    classes: Callable[[Schema], set[int]]
    """Returns the ids of the messages that it can hold under a schema."""
    items: Callable[[State, Collection[int]], Iterable[Item]]
    """Yields at least those of its items that hold one of these messages."""
    stake: Stake
    harms: frozenset[Harm] = frozenset(Harm)
    """The kinds of harm that matter to it."""
    remedy: str = ""
    give_up: Callable[[State, Any], None] | None = None
    """Makes sure that nothing decodes this thing again."""

    @property
    def harms_of_rollback(self) -> frozenset[Harm]:
        """A rollback retires no member of an enum in an event, which a later release can read
        again (former_events.py)."""
        if Harm.UNREADABLE in self.harms or self.stake is Stake.SPARE:
            return self.harms
        return self.harms - {Harm.RETIRED}


# The classes that a part can hold


def _taken_by(schema: Schema, *kinds: str) -> set[int]:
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
    """The effects and the posted commands, without their results."""
    return {id for actor in schema["actors"].values() for id in actor.get("results", ())}


def _effect_and_result_classes(schema: Schema) -> set[int]:
    """A schema does not say which class is an effect's result, so any that could be one counts."""
    effects = effect_classes(schema)
    boxes = {schema["messages"][str(id)]["name"] + ":reply" for id in effects}
    results = {
        int(id)
        for id, message in schema["messages"].items()
        if message["name"] in boxes or not ("boxed" in message or "taken" in message)
    }
    return effects | results if effects else set()


# The parts

SILENT_HARMS = frozenset((Harm.REPLACED, Harm.RETIRED, Harm.MISREAD))
"""Nothing runs an event or a reply, and their bytes stay. So only a wrong reading matters."""
ADD_AN_UPCASTER = "give the event a new version and an @upcast"

TIMERS = Part(
    noun="pending timer",
    classes=_timer_classes,
    items=stored_messages.pending_timers,
    stake=Stake.OWED,  # The judge gives them up itself, since a migration may take them over.
    remedy="keep it until they have fired, declare a rename with `was=` or `Was`, or call "
    "`take_timers` in a @migration",
)
EFFECTS = Part(
    noun="pending effect",
    classes=_effect_and_result_classes,
    items=stored_messages.pending_effects,
    stake=Stake.UNDER_WAY,
    remedy="keep it until `leftfold effects` lists none, or add a version and an @upcast",
)
EVENTS = Part(
    noun="retained event",
    classes=_event_classes,
    items=stored_messages.other_events,
    stake=Stake.OWED,
    harms=SILENT_HARMS,
    remedy=f"keep it as it was, declare a rename with `Was`, or {ADD_AN_UPCASTER}",
    give_up=stored_messages.give_up_event,
)
HELD_EVENTS = Part(
    noun="unexported event",
    classes=_event_classes,
    items=stored_messages.held_events,
    stake=Stake.UNDER_WAY,
    harms=SILENT_HARMS,
    remedy=f"wait until the exporters have caught up, or {ADD_AN_UPCASTER}",
)
PARTS = (
    TIMERS,
    EFFECTS,
    EVENTS,
    HELD_EVENTS,
    Part(
        noun="running job",
        classes=_job_classes,
        items=stored_messages.running_jobs,
        stake=Stake.UNDER_WAY,
        remedy="keep it until you have finished or discarded them with `leftfold jobs`",
    ),
    Part(
        noun="unfinished job",
        classes=_job_classes,
        items=stored_messages.debts,
        stake=Stake.OWED,
        remedy="keep it until you have finished or discarded them with `leftfold jobs`",
        give_up=stored_messages.give_up_job,
    ),
    Part(
        noun="ended job",
        classes=_job_classes,
        items=stored_messages.incomplete_jobs,
        stake=Stake.SPARE,
        give_up=stored_messages.give_up_job,
    ),
    Part(
        noun="dropped timer",
        classes=_timer_classes,
        items=stored_messages.dropped_timers,
        stake=Stake.SPARE,
        give_up=stored_messages.give_up_dropped,
    ),
    Part(
        noun="dropped result",
        classes=_effect_and_result_classes,
        items=stored_messages.dropped_results,
        stake=Stake.SPARE,
        give_up=stored_messages.give_up_dropped,
    ),
    Part(
        noun="given-up effect",
        classes=effect_classes,
        items=stored_messages.given_up_effects,
        stake=Stake.SPARE,
        give_up=stored_messages.give_up_dropped,
    ),
    Part(
        noun="leaving command",
        classes=_command_classes,
        items=stored_messages.wills,
        stake=Stake.OWED,
        remedy="keep the method until its users have left, and add one with a new name",
        give_up=stored_messages.give_up_will,
    ),
    Part(
        noun="stored answer",
        classes=_reply_classes,
        items=stored_messages.receipts,
        stake=Stake.SPARE,
        harms=SILENT_HARMS,
        give_up=stored_messages.give_up_receipt,
    ),
)
