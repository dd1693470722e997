"""Turns off the shortcuts of the machine, so that a test can compare them with the general paths."""

from contextlib import ExitStack, contextmanager
from copy import deepcopy
from random import Random
from types import SimpleNamespace
from unittest import mock

from leftfold.actors import _native, context
from leftfold.actors.codec import extended_codec
from leftfold.actors.fields.default_values import DefaultValue
from leftfold.actors.fields.text_keys import TextKey
from leftfold.actors.indexes import criteria, lookups
from leftfold.actors.indexes.indexed_fields import IndexedField
from leftfold.actors.machine import (
    dispatch,
    execution,
    simple_effects,
    targets,
    transaction_executor,
)
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine.transaction_context import TransactionContext
from leftfold.actors.machine_state import pending_effects
from leftfold.actors.message import message_version
from leftfold.actors.plain import methods
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.actors.replies import rejections
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.web_requests import TrackQuery
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.cluster.cluster_calls import system_reply


def _exists(cls, key):
    return _native.active_context()._exists(cls, key)


def _declined(*arguments, **named):
    return None


def _deep_copy(default):
    return deepcopy(default.original) if RUNNING_ENTRY.rules.defaults_copied else default._shared


def _always(make):
    """An attribute that has this value in every instance, whatever is assigned to it."""
    return property(lambda _: make(), _declined)


SWITCHES = {
    "codecs": [
        (module, "codec_for", _declined)
        for module in (context, dispatch, targets, transaction_executor)
    ],
    "extended codecs": [(extended_codec, "extended_codec", _declined)],
    "events and timers": [
        (TransactionContext, name, getattr(context.Context, name)) for name in ("emit", "set_timer")
    ],
    "effects": [(simple_effects, "_is_simple", _declined)],
    "pending effects": [(pending_effects, "EFFECT_CODEC", SimpleNamespace(decode=_declined))],
    "lookups": [(lookups, "reader_for", _declined)],
    "plans": [(lookups.Lookup, "_plan", _declined)],
    "conditions in C": [(criteria, "COMPARED_IN_C", frozenset())],
    "plain sorting": [(criteria, "PLAIN_KEYS", frozenset())],
    "plain comparisons": [(criteria, "ORDERED_AS_THEY_ARE", frozenset())],
    "enums and None in indexes": [(IndexedField, "constants", _always(dict))],
    "tuple keys": [(TextKey, "plain_parts", ()), (_native, "rank_first_parts", _declined)],
    "exists": [(_native, "actor_exists", _exists)],
    "unset fields": [(transaction_executor, "UNSET", None)],
    "defaults": [(DefaultValue, "__call__", _deep_copy)],
    "fields of rejections": [(rejections.FieldCodec, "in_c", None)],
    "seeding": [(context, "seeded", Random)],
    "positional arguments": [(methods, "_are_all_positional", _declined)],
    "live queries": [
        (execution.Executor, "describe_live_queries", _declined),
        (execution.Executor, "answer_system_query", _declined),
    ],
}
"""For each fast path, the replacements that turn it off."""


@contextmanager
def general_paths():
    """The machines that are made and run in it take none of the fast paths."""
    with ExitStack() as stack:
        for replacements in SWITCHES.values():
            for replacement in replacements:
                stack.enter_context(mock.patch.object(*replacement))
        yield


def _live_answer(machine, request):
    """It leaves out what the query has read, since a plan may read more than a shortcut."""
    body = encode_body(TrackQuery(*request, with_ranges=True))
    slot = machine.query(frames.query(0, bytes(16), 1, b"", body, message_version(TrackQuery)), 0)
    tracked = system_reply(TrackQuery, frames.decode(slot[: int.from_bytes(slot[:4], "little")]))
    return tracked.outcome, tracked.refusals, tracked.reads_time, tracked.is_shared


def replayed(fold, live_queries=()):
    """If a replica applies a `Folded`'s log: the outputs of each entry, the state at the end, and
    then the answers to these live queries."""
    app, load = fold._builds()
    machine = Machine(app, fold.machine.limits, fold.machine.seed, load=load)
    entries = enumerate(fold.log, 1)
    outputs = [machine.apply_entry(at, each.time_ns, each.kind, each.body) for at, each in entries]
    machine.state.timers.check()
    answers = [_live_answer(machine, request) for request in live_queries]
    return [*outputs, machine.state_digest(), *answers]
