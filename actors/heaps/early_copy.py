"""Converts a huge actor for another build in steps, between which commands go on changing it.

A *round* writes and reads each object that is new or has changed since the round before. The first round
runs before the switch. The second runs at the switch, and leaves the copy equal to what one heap of the
final actor would give. In between, the copy mixes the states of different times. So only a plain heap
(plain_heaps.py) is copied in this way, since none of the app's code sees its objects.

It only saves time. If anything is amiss, it gives up, and the ordinary conversion gives the verdict.
"""

from collections.abc import Iterator
from typing import Any

from .. import _native
from . import plain_heaps
from .heap_format import Forms, layouts_of
from .loading import Loading, Reading

STEP_ENTRIES = 1_024


class NotPlain(Exception):
    """The actor holds something that a release has to check or to adapt."""


class EarlyCopy:
    """Of one actor. The commits must mark what they change for as long as it is in use."""

    def __init__(self, actor: object, forms: Forms, loading: Loading) -> None:
        self.actor = actor
        self.loading = loading
        self.has_steps = True
        """Whether a round is under way."""
        self._copy: _native.HeapCopy | None = _native.HeapCopy(actor, forms)
        """None once it has given up."""
        self._readings: list[Reading] = []
        self._steps = _round(self._copy, self.loading, self._readings)

    def step(self) -> None:
        """Go on with the round."""
        try:
            next(self._steps)
        except StopIteration:
            self.has_steps = False
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (what the actor has dropped may hold anything)
            self.has_steps = False
            self._copy = None

    def finish(self) -> object | None:
        """The actor as the new build reads it, with all but its border adopted; None if it has given up."""
        assert not self.has_steps
        if self._copy is not None:
            self._steps = _round(self._copy, self.loading, self._readings)
            self.has_steps = True
        while self.has_steps:
            self.step()
        copy, self._copy = self._copy, None
        return None if copy is None else copy.take()


def _round(copy: _native.HeapCopy, loading: Loading, readings: list[Reading]) -> Iterator[None]:
    """It is no method, since a cycle would keep an abandoned copy in memory."""
    batches: list[list[int]] = []
    start = 0
    while start < copy.count():  # It grows.
        end = min(start + STEP_ENTRIES, copy.count())
        batches.append(copy.write(start, end))
        readings += _plain_readings(copy.layouts()[len(readings) :], loading)
        start = end
        yield
    copy.begin_reading(tuple(readings), loading.shapes.open.place)
    for stage in copy.empty, copy.fill, copy.claim, copy.adopt:
        for numbers in filter(None, batches):
            stage(numbers)
            if not loading.is_reusable:  # An enum has lost a member that was just read.
                raise NotPlain
            yield


def _plain_readings(found: list[Any], loading: Loading) -> list[Reading]:
    readings = [*map(loading.reading_of, layouts_of(found))]
    if not (loading.is_reusable and plain_heaps.is_plain(readings, loading.shapes, loading.actor)):
        raise NotPlain
    return readings
