"""Converts a huge actor for another build in steps, between which commands go on changing it.

At the switch to a new build, no command runs until the actors are converted. For an actor with a
million objects, that pause would be long. So most of the work is done beforehand, and the switch
only catches up with what has changed since.

An object is converted by serializing it with the old build's classes, and reading the bytes with
the new build's. A *round* serializes all objects of the actor, and reads and checks those whose
bytes are new or have changed since the round before. There are two rounds:

1. The first runs in steps before the switch, and leaves a copy that mixes the states of different
   times. A hash that was computed from such a mixture could be wrong, so no object is hashed yet.
2. The second runs at the switch. The copy then equals what converting the final actor in one step
   would give. Only then does the caller check the *border*: the actor itself, and the values whose
   types it declares.

This only saves time. It gives up if anything is wrong, or if any object but the actor has to be
fitted to a changed class (adaptation.py). The ordinary conversion then runs, and decides the
outcome.
"""

from collections.abc import Callable, Iterator

from ... import _native
from ..serializing.graph_format import Forms, layouts_of
from ..serializing.loading import Loading, Reading
from .adaptation import Unreadable

STEP_ENTRIES = 1_024
"""The number of objects that one step handles."""


class EarlyCopy:
    """The copy of one actor that is made for another build ahead of the switch.

    Call `step` while `has_steps` is set, and then `finish` at the switch. `forms` tells the writer
    how to serialize the old build's objects, and `loading` reads them for the new build.
    """

    def __init__(self, actor: object, forms: Forms, loading: Loading) -> None:
        self.actor = actor
        self.loading = loading
        self.has_steps = True
        """Whether a round is under way."""
        self._rounds: _Rounds | None = _Rounds(actor, forms, loading)
        """The state of the rounds; None once the copy has given up."""
        self._steps = self._rounds.steps(is_last=False)

    def step(self) -> None:
        """Do the next step of the round, and clear `has_steps` if the round is over."""
        try:
            next(self._steps)
        except StopIteration:
            self.has_steps = False
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (the new build's classes may raise anything)
            self.has_steps = False
            self._rounds = None

    def finish(self) -> object | None:
        """Run the last round, and return the actor as the new build reads it, or None if the copy
        has given up. The caller has to check and adopt the actor's border."""
        assert not self.has_steps
        if self._rounds is not None:
            self._steps = self._rounds.steps(is_last=True)
            self.has_steps = True
        while self.has_steps:
            self.step()
        rounds, self._rounds = self._rounds, None
        return None if rounds is None else rounds.copy.take()


class _Rounds:
    """The state that the rounds share. It does not hold their generator, since that reference cycle
    would outlast the release."""

    def __init__(self, actor: object, forms: Forms, loading: Loading) -> None:
        self.copy = _native.GraphCopy(actor, forms)
        self._loading = loading
        self._readings: list[Reading] = []
        """How the new build reads each *layout* that the writer has met, in the writer's order. A
        layout is a class with the names of its stored attributes."""

    def steps(self, *, is_last: bool) -> Iterator[None]:
        """Run one round, and yield after each step.

        Each object of the actor has a *counterpart* in the copy. The stages (copy_stages.c) are:

        - write: serialize the objects, and note which have changed. The later stages skip the rest.
        - empty: create the counterpart, or remove what an earlier round has put into it.
        - fill: read the counterpart's attributes and items.
        - claim: mark the counterpart as the copy's, and have later writes to it logged.
        - adopt: check what the counterpart holds, and make that a part of the copy too.
        - confirm: make sure that no value of the border was adopted along the way.
        """
        copy = self.copy
        copy.begin_round()
        yield from self._stage(self._write)
        copy.begin_reading(tuple(self._readings), self._loading.shapes.undeclared.location)
        yield from self._stage(copy.empty)
        yield from self._stage(copy.fill)
        if is_last:
            copy.hash_keys()
        yield from self._stage(copy.claim)
        yield from self._stage(copy.adopt)
        yield from self._stage(copy.confirm)
        if is_last:
            self._loading.finish({})
            self._loading.find_dropped_values(copy.originals)

    def _stage(self, run: Callable[[int, int], None]) -> Iterator[None]:
        """Call `run` for each range of the entries, and yield after each. An *entry* is one
        object of the actor, in the order in which the writer has met them."""
        start = 0
        while start < self.copy.count():  # The count grows while the entries are written.
            run(start, start + STEP_ENTRIES)
            start += STEP_ENTRIES
            if not self._loading.keeps_contents:
                raise Unreadable("the new build does not take all objects as they are")
            yield

    def _write(self, start: int, end: int) -> None:
        """Serialize a range of entries, and add a reading for each layout that is new."""
        self.copy.write(start, end)
        new_layouts = layouts_of(self.copy.layouts()[len(self._readings) :])
        self._readings += map(self._loading.reading_of, new_layouts)
