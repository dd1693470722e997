"""Finds the app's messages in each part of the state, and rewrites them or gives them up.

Besides actors, the state holds encoded messages: those of timers, effects, jobs and events, of
*wills* (commands that run when a user leaves) and of *receipts* (replies that are kept for an
idempotency key). A new build may read them differently, so a release has to go through them. To
*give up* a message is to make sure that nothing decodes it again.

This file knows only how the state is laid out. Each judge has an inventory that says which parts
matter, and what follows if a message there would be harmed (judging/inventory.py). The functions
that yield items take the message ids of interest, and may yield other items too.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Any, NamedTuple, TypeVar

import msgspec
from attrs import evolve

from ...machine_state.dead_letter_queue import DeadLetterQueue
from ...machine_state.jobs import StoredCall, StoredJob
from ...machine_state.pending_effects import EFFECT, Outcome, PendingEffect, decode_effect
from ...machine_state.receipts import Receipt, Receipts
from ...machine_state.retained_events import position_of
from ...machine_state.state import State
from ...machine_state.timers import Dropped, Timer
from ...post import EncodedCommand
from ...protocol.slot_layout import EVENT
from .build_change import rules_of

Holder = TypeVar("Holder", PendingEffect, Outcome, StoredCall, EncodedCommand, Receipt)
UNREADABLE_VERSION = 1 << 16
"""The version of a stored message that was given up. No class reads it, so no retry can run it."""
FORGOTTEN_REPLY = b"the reply was stored by another build of the app, and this one would misread it"


class Message(NamedTuple):
    """A stored message."""

    id: int
    version: int | None
    """The version in which the body was written, or None for that of the active build."""
    body: bytes


class Item(NamedTuple):
    """One thing in a part of the state, such as a timer or a job, with the messages in it."""

    thing: Any
    """What the functions for rewriting and giving up take, such as a `Timer` or a job's id."""
    messages: list[Message]


def _holding(holder: Holder, message: Message | None) -> Holder:
    """Return a copy of `holder` with this message's version and body, or `holder` itself for
    None."""
    return holder if message is None else evolve(holder, version=message.version, body=message.body)


# Timers and effects
#
# An effect is stored as a timer whose message id is EFFECT, and whose body is a `PendingEffect`.
# That holds the app's message, and later its result, the `outcome`.


def timers_with(state: State, messages: Collection[int]) -> list[Timer]:
    """Return the pending and the parked timers with these message ids. The table knows which ids it
    holds, so if there are none, no timer is visited."""
    timers = state.timers.by_id
    if not any(id in messages for id, _ in timers.kinds()):
        return []
    return [timer for timer in timers.values() if timer.message_id in messages]


def pending_timers(state: State, messages: Collection[int]) -> Iterator[Item]:
    """Yield the pending and the parked timers."""
    for timer in timers_with(state, messages):
        yield Item(timer, [Message(timer.message_id, None, timer.body)])


def pending_effects(state: State, messages: Collection[int]) -> Iterator[Item]:
    """Yield the pending effects, each with its result if that waits for delivery."""
    for id in state.timers.effects.timers_holding(messages):
        timer = state.timers.by_id[id]
        yield Item(timer, _messages_of_effect(timer))


def _messages_of_effect(timer: Timer) -> list[Message]:
    effect = decode_effect(timer.body)
    holders = filter(None, (effect, effect.outcome))
    return [Message(holder.message_id, holder.version, holder.body) for holder in holders]


def rewrite_timer(state: State, timer: Timer, messages: list[Message | None]) -> None:
    """Replace the messages of a timer or an effect, unless it is gone."""
    if pending := state.timers.by_id.get(timer.id):
        state.timers.restore(timer_with(state, pending, messages))


def timer_with(state: State, timer: Timer, messages: list[Message | None]) -> Timer:
    """Return a copy of a timer or an effect with other messages. None in the list keeps that
    message."""
    message, *result = messages
    if timer.message_id != EFFECT:
        assert message is not None
        return timer.rewritten(timer.id, message.body, rules_of(state.build))
    effect = _holding(decode_effect(timer.body), message)
    if effect.outcome and result:
        effect = evolve(effect, outcome=_holding(effect.outcome, result[0]))
    return evolve(timer, body=msgspec.msgpack.encode(effect))


def dropped_timers(state: State, _: Collection[int]) -> Iterator[Item]:
    """Yield the timers that were dropped, and can be retried."""
    for item in state.timers.dropped_timers.values():
        yield Item(item, [Message(item.timer.message_id, item.version or 0, item.timer.body)])


def dropped_results(state: State, _: Collection[int]) -> Iterator[Item]:
    """Yield the results and returned posts that were dropped, and can be retried."""
    for item in state.timers.dropped.values():
        yield Item(item, _messages_of_effect(item.timer))


def rewrite_dropped(state: State, item: Dropped, messages: list[Message | None]) -> None:
    """Replace the messages of a dropped timer or result."""
    id = item.timer.id
    is_timer = item.timer.message_id != EFFECT
    dropped = state.timers.dropped_timers if is_timer else state.timers.dropped
    if id in dropped:
        dropped[id] = evolve(dropped[id], timer=timer_with(state, item.timer, messages))
        if is_timer and messages[0] is not None:
            dropped[id] = evolve(dropped[id], version=messages[0].version)


def given_up_effects(state: State, messages: Collection[int]) -> Iterator[Item]:
    """Yield the effects that were given up, and can be retried."""
    for id in sorted(state.timers.given_up.keys() & messages):
        for item in state.timers.given_up[id].values():
            yield Item(item, _messages_of_effect(item.timer))


def rewrite_given_up(state: State, item: Dropped, messages: list[Message | None]) -> None:
    """Replace the message of an effect that was given up."""
    effect = decode_effect(item.timer.body)
    kept = state.timers.given_up.get(effect.message_id)
    if kept is not None and effect.key in kept:
        kept[effect.key] = evolve(kept[effect.key], timer=timer_with(state, item.timer, messages))


def give_up_dropped(state: State, item: Dropped) -> None:
    """Make a dropped timer, result or effect unreadable."""
    timer = item.timer
    queues: list[DeadLetterQueue[Any]] = [state.timers.dropped, state.timers.dropped_timers]
    queue_key: object = timer.id
    if timer.message_id == EFFECT:
        effect = evolve(decode_effect(timer.body), version=UNREADABLE_VERSION)
        if item.is_given_up:
            queues, queue_key = [*state.timers.given_up.values()], effect.key
        item = evolve(item, timer=evolve(timer, body=msgspec.msgpack.encode(effect)))
    else:
        item = evolve(item, version=UNREADABLE_VERSION)
    for queue in queues:
        # Keep the current `is_orphaned`: a migration may have deleted the item's actor since it was
        # judged.
        if queue_key in queue:
            queue[queue_key] = evolve(item, is_orphaned=queue[queue_key].is_orphaned)


# Jobs


def _job_items(jobs: Iterable[StoredJob]) -> Iterator[Item]:
    for job in jobs:
        calls = filter(None, (*job.commands, job.then))
        yield Item(job.id, [Message(call.message_id, call.version, call.body) for call in calls])


def running_jobs(state: State, _: Collection[int]) -> Iterator[Item]:
    """Yield the jobs that are running."""
    return _job_items(state.jobs.running.values())


def debts(state: State, _: Collection[int]) -> Iterator[Item]:
    """Yield the jobs that have ended, and still owe their actors a visit."""
    return _job_items(state.jobs.debts.values())


def incomplete_jobs(state: State, _: Collection[int]) -> Iterator[Item]:
    """Yield the ended jobs that have missed an actor, but are no debts. Besides debts, only these
    can run again."""
    return _job_items(job for job in state.jobs.ended.values() if job.kept_keys and not job.is_debt)


def rewrite_job(state: State, id: int, messages: list[Message | None]) -> None:
    """Replace the commands and the final call of a job."""
    if job := state.jobs.find(id):
        job.command, *job.others = map(_holding, job.commands, messages)
        job.then = job.then and _holding(job.then, messages[-1])  # `_job_items` lists it last.


def give_up_job(state: State, id: int) -> None:
    """Make the command of an ended job unreadable."""
    if job := state.jobs.find(id):
        job.command = evolve(job.command, version=UNREADABLE_VERSION)


# Wills and receipts


def wills(state: State, messages: Collection[int]) -> Iterator[Item]:
    """Yield the commands that run when a user leaves."""
    for owner in state.wills.by_owner.values():
        for command in owner.commands:
            if command.message_id in messages:
                message = Message(command.message_id, command.version, command.body)
                yield Item((owner.owner, command), [message])


def rewrite_will(
    state: State, will: tuple[bytes, EncodedCommand], messages: list[Message | None]
) -> None:
    """Replace the message of a will."""
    owner, command = will
    state.wills.replace(owner, command, _holding(command, messages[0]))


def give_up_will(state: State, will: tuple[bytes, EncodedCommand]) -> None:
    """Cancel a will."""
    state.wills.cancel(*will)


def receipts(state: State, messages: Collection[int]) -> Iterator[Item]:
    """Yield the answers that are kept for an idempotency key."""
    for receipt in state.receipts.by_key.values():
        if receipt.message_id in messages:
            yield Item(receipt, [Message(receipt.message_id, receipt.version, receipt.body)])


def replace_replies(state: State, replies: Iterable[tuple[Receipt, Message]]) -> None:
    """Give these stored answers other bytes."""
    messages = {receipt.key: message for receipt, message in replies}
    # Build a new table, so that each caller's quota is charged for the new sizes.
    receipts = Receipts()
    for key, receipt in state.receipts.by_key.items():
        receipts.add(_holding(receipt, messages.get(key)))
    state.receipts = receipts


def give_up_receipt(state: State, receipt: Receipt) -> None:
    """Replace a stored answer with an error."""
    state.receipts.erase_reply(state.receipts.by_key[receipt.key], FORGOTTEN_REPLY)


# Events


def _events(state: State, messages: Collection[int], *, are_held: bool) -> Iterator[Item]:
    """Yield the retained events, each with its slot as the thing. `are_held` selects those that an
    exporter has yet to read, or else the others. Posts are left out, since another cluster's app
    reads them."""
    # A *hold* is the position up to which an exporter has read.
    positions = [hold.position for hold in state.streams.holds.values() if not hold.dropped]
    oldest_hold = min(positions, default=None)
    if are_held and oldest_hold is None:
        return
    for slot in state.events:
        length, _, id, *_, key_bytes, version_word, _ = EVENT.unpack_from(slot)
        if id not in messages:
            continue
        is_held = oldest_hold is not None and position_of(slot) > oldest_hold
        if is_held == are_held:
            # The upper half of the version field is the length of the audience, which ends the
            # slot.
            audience_bytes, version = divmod(version_word, 1 << 16)
            body = slot[EVENT.size + key_bytes : length - audience_bytes]
            yield Item(slot, [Message(id, version, body)])


def held_events(state: State, messages: Collection[int]) -> Iterator[Item]:
    """Yield the retained events that an exporter has yet to read."""
    return _events(state, messages, are_held=True)


def other_events(state: State, messages: Collection[int]) -> Iterator[Item]:
    """Yield the other retained events."""
    return _events(state, messages, are_held=False)


def replace_events(state: State, events: Iterable[tuple[bytes, Message]]) -> None:
    """Give these slots other messages. Each keeps its position, its key and its audience."""
    state.events.replace({slot: _slot_with(slot, message) for slot, message in events})
    state.streams.protect(state.events)


def _slot_with(slot: bytes, message: Message) -> bytes:
    """Copy an event's slot with another message. A slot has a header, the key, the body and the
    audience, and is padded to a multiple of 8 bytes."""
    assert message.version is not None
    length, *head, key_bytes, version_word, time_ns = EVENT.unpack_from(slot)
    audience_bytes = version_word >> 16
    key = slot[EVENT.size : EVENT.size + key_bytes]
    payload = key + message.body + slot[length - audience_bytes : length]
    version_word = audience_bytes << 16 | message.version
    padding = bytes(-(EVENT.size + len(payload)) % 8)
    header = EVENT.pack(EVENT.size + len(payload), *head, key_bytes, version_word, time_ns)
    return header + payload + padding


def give_up_event(state: State, slot: bytes) -> None:
    """Expire an event. The retained events have no gaps, so all older ones expire too. A late
    subscriber learns of the loss."""
    *_, time_ns = EVENT.unpack_from(slot)
    state.events.expire(time_ns)
