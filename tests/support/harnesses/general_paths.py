"""Turns off the shortcuts of the machine, so that a test can compare them with the general paths."""

from contextlib import ExitStack, contextmanager
from unittest import mock

from leftfold.actors import _native
from leftfold.actors.fields.text_keys import TextKey
from leftfold.actors.indexes import lookups
from leftfold.actors.machine import execution, simple_effects, targets, transaction_executor
from leftfold.actors.machine.machine import Machine


def _exists(cls, key):
    return _native.active_context()._exists(cls, key)


@contextmanager
def general_paths():
    """The machines that are made and run in it leave messages to msgspec, lookups to their plans, and
    effects and keys to Python."""
    users_of_codecs = execution, targets, transaction_executor
    replacements = [
        *((module, "codec_for", lambda cls: None) for module in users_of_codecs),
        (simple_effects, "_is_simple", lambda route: False),
        (lookups, "shortcut_for", lambda *arguments: None),
        (TextKey, "plain_parts", ()),
        (_native, "actor_exists", _exists),
    ]
    with ExitStack() as stack:
        for replacement in replacements:
            stack.enter_context(mock.patch.object(*replacement))
        yield


def replayed(fold):
    """The outputs of each entry and the state at the end, if a replica applies a `Folded`'s log."""
    app, load = fold._builds()
    machine = Machine(app, fold.machine.limits, fold.machine.seed, load=load)
    entries = enumerate(fold.log, 1)
    outputs = [machine.apply_entry(at, each.time_ns, each.kind, each.body) for at, each in entries]
    machine.state.timers.check()
    return [*outputs, machine.state_digest()]
