"""Releases in a `Folded` for which its machine prepares, as a replica does. Every actor counts as huge."""

from contextlib import contextmanager
from unittest import mock

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.releases.converting import preparation
from leftfold.actors.undeclared.converting import early_copy
from leftfold.actors.undeclared.serializing.codec import GraphCodec


@contextmanager
def prepared_release(fold, app, step_entries=4):
    """Yields the preparation, for which the block runs slices. The switch follows. Replays do not prepare."""
    fold.offered.append(app)
    fold.machine.load = fold.app_of
    build = BuildRecord(str(len(fold.offered) - 1), NEWEST).encode()
    with (
        mock.patch.multiple(preparation, SMALL_ACTORS=0, HUGE_VALUES=2, EARLY_STEP_COST=1),
        mock.patch.object(early_copy, "STEP_ENTRIES", step_entries),
    ):
        yield fold.machine.begin_preparing(build)
        fold.apply(EntryKind.UPGRADE, build)
    if not fold.machine.refused_build:
        fold.apps.append(fold.app.written)


def complete(fold):
    """Run the slices that are left."""
    begun = fold.machine.preparation
    while begun.backlog and not begun.failure:
        fold.machine.prepare_slice(10)


@contextmanager
def whole_conversions():
    """Yields a mock with a call for each heap that is read whole for another build."""
    with mock.patch.object(
        GraphCodec, "_load", autospec=True, side_effect=GraphCodec._load
    ) as load:
        yield load
