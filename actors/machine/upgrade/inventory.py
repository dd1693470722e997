"""The inventory: every part of the state that holds an app's values or messages.

Whatever changes the build, or predicts such a change, goes through the actors and through `PARTS`.
Each field of the state must be named here, even if only to say why it needs no check. A test fails
for one that is not.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from enum import Enum, IntEnum, auto
from typing import Any, NamedTuple

import msgspec
from attrs import evolve, frozen

from ...machine_state.jobs import StoredJob
from ...machine_state.pending_effects import EFFECT, decode_effect
from ...machine_state.receipts import Receipt
from ...machine_state.retained_events import position_of
from ...machine_state.state import State
from ...machine_state.timers import Dropped, Timer
from ...post import EncodedCommand
from ...protocol.slot_layout import EVENT
from ...schema.field_compatibility import Schema

UNREADABLE_VERSION = 1 << 16
"""The version of a stored message that was given up. No class reads it, so no retry can run it."""
FORGOTTEN_REPLY = b"the reply was stored by another build of the app, and this one would misread it"

ACTORS = ("actors",)
"""The fields that a judge's checks of the actors cover."""
UNCHECKED = {
    "sessions": "a kept reply goes only to the process that has asked for it, whose code is the same",
    "quarantined timers.parked streams": "they hold errors and positions as text",
    "timers.schedules timers.effects timers._dropped_for jobs.by_owner": "they refer to other parts",
    "build previous_build withdrawn_build unchecked_build build_parts": "they describe code",
    "ids migrations fingerprints build_refusal writer_python": "they describe code",
    "former_events former_keys": "they describe code",
    "actors_count index time_ns jumps_ns digest timers.next_id": "they are leftfold's own numbers",
    "random_key forgetting creations": "they are leftfold's own numbers",
}
"""The fields of the state that no build reads differently, and why."""


class Message(NamedTuple):
    """A stored message."""

    id: int
    version: int | None
    """None for the version of the active build."""
    body: bytes


class Item(NamedTuple):
    """One thing in a part of the state, such as a timer or a job, with the messages in it."""

    thing: Any
    messages: list[Message]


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
    fields: str
    """The fields of the state in which it lies."""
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


# Timers and effects


def timers_with(state: State, messages: Collection[int]) -> list[Timer]:
    """The pending and the parked timers with these messages. If there are none, it looks at none."""
    timers = state.timers.by_id
    if not any(id in messages for id, _ in timers.kinds()):
        return []
    return [timer for timer in timers.values() if timer.message_id in messages]


def _timers(state: State, messages: Collection[int]) -> Iterator[Item]:
    for timer in timers_with(state, messages):
        yield Item(timer, [Message(timer.message_id, None, timer.body)])


def _effects(state: State, _: Collection[int]) -> Iterator[Item]:
    for id in state.timers.effects.by_key.values():
        timer = state.timers.by_id[id]
        yield Item(timer, _messages_of_effect(timer))


def _messages_of_effect(timer: Timer) -> list[Message]:
    effect = decode_effect(timer.body)
    parts = filter(None, (effect, effect.outcome))
    return [Message(part.message_id, part.version, part.body) for part in parts]


def _dropped_timers(state: State, _: Collection[int]) -> Iterator[Item]:
    for item in state.timers.dropped_timers.values():
        yield Item(item, [Message(item.timer.message_id, item.version or 0, item.timer.body)])


def _dropped_results(state: State, _: Collection[int]) -> Iterator[Item]:
    for item in state.timers.dropped.values():
        yield Item(item, _messages_of_effect(item.timer))


def _give_up_dropped(state: State, item: Dropped) -> None:
    timer = item.timer
    if timer.message_id == EFFECT:
        effect = evolve(decode_effect(timer.body), version=UNREADABLE_VERSION)
        item = evolve(item, timer=evolve(timer, body=msgspec.msgpack.encode(effect)))
    else:
        item = evolve(item, version=UNREADABLE_VERSION)
    for dropped in state.timers.dropped, state.timers.dropped_timers:
        if timer.id in dropped:  # A migration may have orphaned it since it was judged.
            dropped[timer.id] = evolve(item, is_orphaned=dropped[timer.id].is_orphaned)


# Jobs


def _job_items(jobs: Iterable[StoredJob]) -> Iterator[Item]:
    for job in jobs:
        calls = filter(None, (*job.commands, job.then))
        yield Item(job.id, [Message(call.message_id, call.version, call.body) for call in calls])


def _running_jobs(state: State, _: Collection[int]) -> Iterator[Item]:
    return _job_items(state.jobs.running.values())


def _debts(state: State, _: Collection[int]) -> Iterator[Item]:
    return _job_items(state.jobs.debts.values())


def _incomplete_jobs(state: State, _: Collection[int]) -> Iterator[Item]:
    """A job that has missed no actor can never run again."""
    return _job_items(job for job in state.jobs.ended.values() if job.kept_keys and not job.is_debt)


def _give_up_job(state: State, id: int) -> None:
    if job := state.jobs.find(id):
        job.command = evolve(job.command, version=UNREADABLE_VERSION)


# Wills and receipts


def _wills(state: State, messages: Collection[int]) -> Iterator[Item]:
    for owner in state.wills.by_owner.values():
        for command in owner.commands:
            if command.message_id in messages:
                message = Message(command.message_id, command.version, command.body)
                yield Item((owner.owner, command), [message])


def _give_up_will(state: State, will: tuple[bytes, EncodedCommand]) -> None:
    state.wills.cancel(*will)


def _receipts(state: State, messages: Collection[int]) -> Iterator[Item]:
    for receipt in state.receipts.by_key.values():
        if receipt.message_id in messages:
            yield Item(receipt, [Message(receipt.message_id, receipt.version, receipt.body)])


def _give_up_receipt(state: State, receipt: Receipt) -> None:
    state.receipts.erase_reply(receipt, FORGOTTEN_REPLY)


# Events


def _events(state: State, messages: Collection[int], *, are_held: bool) -> Iterator[Item]:
    """An event's item is its slot. A post is not among them: another cluster's app reads it."""
    positions = [hold.position for hold in state.streams.holds.values() if not hold.dropped]
    exported = min(positions, default=None)
    if are_held and exported is None:
        return
    for slot in state.events.all():
        length, _, id, *_, key_bytes, word, _ = EVENT.unpack_from(slot)
        if id in messages and are_held == (exported is not None and position_of(slot) > exported):
            audience_bytes, version = divmod(word, 1 << 16)
            body = slot[EVENT.size + key_bytes : length - audience_bytes]
            yield Item(slot, [Message(id, version, body)])


def _held_events(state: State, messages: Collection[int]) -> Iterator[Item]:
    return _events(state, messages, are_held=True)


def _other_events(state: State, messages: Collection[int]) -> Iterator[Item]:
    return _events(state, messages, are_held=False)


def _give_up_event(state: State, slot: bytes) -> None:
    """The events have no gaps, so the older ones go too. A late subscriber learns of the loss."""
    *_, time_ns = EVENT.unpack_from(slot)
    state.events.expire(time_ns)


SILENT_HARMS = frozenset((Harm.REPLACED, Harm.RETIRED, Harm.MISREAD))
"""Nothing runs an event or a reply, and their bytes stay. So only a wrong reading matters."""
ADD_AN_UPCASTER = "give the event a new version and an @upcast"

TIMERS = Part(
    noun="pending timer",
    fields="timers.by_id",
    classes=_timer_classes,
    items=_timers,
    stake=Stake.OWED,  # The judge gives them up itself, since a migration may take them over.
    remedy="keep it until they have fired, declare a rename with `was=` or `Was`, or call "
    "`take_timers` in a @migration",
)
EFFECTS = Part(
    noun="pending effect",
    fields="timers.by_id",
    classes=_effect_and_result_classes,
    items=_effects,
    stake=Stake.UNDER_WAY,
    remedy="keep it until `leftfold effects` lists none, or add a version and an @upcast",
)
EVENTS = Part(
    noun="retained event",
    fields="events",
    classes=_event_classes,
    items=_other_events,
    stake=Stake.OWED,
    harms=SILENT_HARMS,
    remedy=f"keep it as it was, declare a rename with `Was`, or {ADD_AN_UPCASTER}",
    give_up=_give_up_event,
)
HELD_EVENTS = Part(
    noun="unexported event",
    fields="events",
    classes=_event_classes,
    items=_held_events,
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
        fields="jobs.running",
        classes=_job_classes,
        items=_running_jobs,
        stake=Stake.UNDER_WAY,
        remedy="keep it until you have finished or discarded them with `leftfold jobs`",
    ),
    Part(
        noun="unfinished job",
        fields="jobs.ended jobs.debts",
        classes=_job_classes,
        items=_debts,
        stake=Stake.OWED,
        remedy="keep it until you have finished or discarded them with `leftfold jobs`",
        give_up=_give_up_job,
    ),
    Part(
        noun="ended job",
        fields="jobs.ended jobs._expiring",
        classes=_job_classes,
        items=_incomplete_jobs,
        stake=Stake.SPARE,
        give_up=_give_up_job,
    ),
    Part(
        noun="dropped timer",
        fields="timers.dropped_timers",
        classes=_timer_classes,
        items=_dropped_timers,
        stake=Stake.SPARE,
        give_up=_give_up_dropped,
    ),
    Part(
        noun="dropped result",
        fields="timers.dropped",
        classes=_effect_and_result_classes,
        items=_dropped_results,
        stake=Stake.SPARE,
        give_up=_give_up_dropped,
    ),
    Part(
        noun="leaving command",
        fields="wills",
        classes=_command_classes,
        items=_wills,
        stake=Stake.OWED,
        remedy="keep the method until its users have left, and add one with a new name",
        give_up=_give_up_will,
    ),
    Part(
        noun="stored answer",
        fields="receipts",
        classes=_reply_classes,
        items=_receipts,
        stake=Stake.SPARE,
        harms=SILENT_HARMS,
        give_up=_give_up_receipt,
    ),
)
