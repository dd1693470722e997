"""Lets many replicas come and go in one interpreter, though each process expects to own it and to
end with it."""

import contextlib
import gc
import random
import sys
from functools import cache
from types import SimpleNamespace
from unittest import mock

from leftfold.actors.machine.machine import Machine
from leftfold.actors.module_watch.watch import ModuleWatch
from leftfold.runtime.protocol.snapshot_file import _Reader
from leftfold.shm import Counters

from .bad_blocks import FallibleFile

QUIET_S = 1.0
"""After this long, a client probes its session. The shortest simulated ones last twice as long."""

_views = {}
host = {}
"""The `host` of the replica whose logic is running. An app that must differ between replicas reads it,
as a real one would read a file or a library."""
logic = None
"""The LogicProcess that is in a step, which pays for the app's work (costs.py)."""


@contextlib.contextmanager
def shared(loop):
    """Keep logic from freezing and collecting all objects, from mapping files for good, and from
    forking to try an import. Let reads of snapshots fail at bad sectors."""
    attach, clock = Counters.attach, SimpleNamespace(monotonic=loop.time, time=loop.time)
    ids = SimpleNamespace(token_bytes=random.Random(0).randbytes)
    _freeze_once()
    try:
        with (
            mock.patch.object(ModuleWatch, "is_watched", _unless_simulator(ModuleWatch.is_watched)),
            mock.patch.object(gc, "freeze", lambda: None),
            mock.patch.object(Machine, "collect_garbage", lambda self, generation=2: None),
            mock.patch.object(Counters, "attach", lambda path, role, **_: attach(path, role)),
            mock.patch("leftfold.runtime.logic.build_analysis.in_child", lambda trial, _: trial()),
            mock.patch("leftfold.runtime.client.cluster_client.time", clock),
            mock.patch("leftfold.runtime.client.session.secrets", ids),
            # The simulated network takes host names as they are.
            mock.patch(
                "leftfold.runtime.client.reconnecting.asyncio_lookout.is_numeric", lambda _: True
            ),
            mock.patch("leftfold.runtime.client.session_renewal.QUIET_S", QUIET_S),
            mock.patch("leftfold.runtime.client.cluster_client.RESOLUTION_S", QUIET_S / 10),
            mock.patch.object(_Reader, "open", lambda path: _Reader(path, FallibleFile(path))),
        ):
            yield
    finally:
        gc.collect()
        _drop_unused_views()


def _unless_simulator(is_watched):
    """Treat the simulator as a library, since a handler pays its costs by changing it."""
    return lambda watch, name: name.partition(".")[0] != __package__ and is_watched(watch, name)


@cache
def _freeze_once():
    """Hide the modules from the garbage collector. A later call could hide a cluster for good, and
    unfreezing would show it all of pytest's objects again."""
    gc.freeze()


def keep_views():
    """Call this before processes become garbage. CPython crashes if it collects a memoryview as part
    of a cycle while C holds its buffer, so each is kept until nothing else refers to it."""
    _views.update((id(view), view) for view in gc.get_objects() if type(view) is memoryview)


def _drop_unused_views():
    _views[0] = memoryview(b"")
    unused = sys.getrefcount(_views[0])
    for key in [key for key in _views if sys.getrefcount(_views[key]) == unused]:
        del _views[key]
