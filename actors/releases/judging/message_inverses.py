"""Takes the stored messages back to an older version, with the inverses of their upcasters.

This is for a rollback. Each result makes a *round trip*: it is upcast again and compared with the
stored message, to find what the inverse loses. A retained event or a stored answer is rewritten
only if nothing is lost. Otherwise it keeps its newer version, which an older client refuses to
decode, so nothing is lost or misread.

A *part* is a section of the state that holds messages, such as the timers or the events
(inventory.py). A part has either `rewrite`, which changes the messages of one thing, or `replace`,
if clients read its messages. In a rollback, `builds.old` is the newer code, which has the inverses.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache, cached_property, lru_cache, partial
from typing import Any, NamedTuple

from attrs import Factory, define

from ...codec.integers import decode_any, encode
from ...codec.message_sizes import outside_bytes_max
from ...machine_state.state import State
from ...message import message_versions
from ...undeclared.converting.differences import differences
from ..converting.stored_messages import UNREADABLE_VERSION, Message, running_jobs, timer_with
from ..judge_protocol import Inversions, Rewrite
from ..report import counted
from .actor_inverse import failed_round_trip, lifted, lowered, problems_of
from .build_pair import BuildPair
from .class_change import ClassChange
from .declarations import Problem
from .inventory import EFFECTS, PARTS, TIMERS, Harm, Part
from .load_check import Examples
from .message_rewrites import REMEMBERED_MAX


class Inverted(NamedTuple):
    """One thing in a part of the state, such as a timer, that holds messages of a newer version."""

    part: Part
    thing: Any
    stored: list[Message]
    results: list[Message | None]
    """The inverted message for each stored one, or None where the stored one stays."""
    problems: set[Problem]


@define(eq=False, slots=False)
class MessageInverses:
    """The results of the inverses for all stored messages. Computing them only reads the state."""

    builds: BuildPair
    state: State
    examples: Examples = Factory(Examples)
    """The first example of each problem."""

    @cached_property
    def inverted(self) -> list[Inverted]:
        """All things with such messages, as they were when this was first read."""
        if not self.builds.inverted_messages:
            return []
        with self.builds.converting_back():
            return [each for part in PARTS for each in self._search(part)]

    def harmed(self, part: Part) -> Iterator[tuple[Any, set[Problem]]]:
        """Yield the things in a part that would lose a value, or that an inverse cannot convert."""
        if not part.rewrite:
            return  # A message that clients read keeps its version instead of being harmed.
        for each in self.inverted:
            if each.problems and each.part.noun == part.noun:
                yield each.thing, each.problems

    def plan(self) -> Inversions:
        """Return the changes that store the results.

        Timers and effects are listed apart. Running jobs are rewritten early, since the conversion
        loads them, and all else late, once the build can no longer be refused. A thing whose
        inverse has failed is left out.
        """
        plan = Inversions()
        replaced: dict[Part, list[tuple[Any, Message]]] = {}
        for part, thing, stored, results, problems in self.inverted:
            if any(problem.harm is Harm.UNREADABLE for problem in problems):
                continue
            if part in (TIMERS, EFFECTS):
                plan.timers.append((thing, timer_with(self.state, thing, results)))
            elif part.rewrite is not None:
                rewrite = Rewrite(part.rewrite, thing, [*stored], results)
                if part.items is running_jobs:
                    plan.early.append(rewrite)
                else:
                    plan.late.append(partial(_apply, rewrite))
            elif results[0] and not problems:
                replaced.setdefault(part, []).append((thing, results[0]))
        plan.late.extend(partial(_replace, part, things) for part, things in replaced.items())
        return plan

    def warnings(self) -> Iterator[str]:
        """Yield a sentence about the events and answers that keep their newer version."""
        kept = (each for each in self.inverted if each.problems and each.part.replace)
        counts = Counter((each.part.noun, each.stored[0].id) for each in kept)
        for (noun, id), count in counts.items():
            yield (
                f"The inverse of {self.builds.old.messages[id].__name__} would change "
                f"{counted(count, noun)}. Those keep their version, which an older client cannot decode."
            )

    def _search(self, part: Part) -> Iterator[Inverted]:
        ids = self.builds.inverted_messages & part.classes(self.builds.old_classes.schema)
        if not ids or part.is_empty(self.state):
            return
        invert = lru_cache(REMEMBERED_MAX)(self._invert)
        for thing, messages in part.items(self.state, ids):
            found = [invert(each) if self._is_newer(each) else (None, ()) for each in messages]
            results = [result for result, _ in found]
            problems = {problem for _, problems in found for problem in problems}
            if problems or any(results):
                yield Inverted(part, thing, messages, results, problems)

    def _is_newer(self, message: Message) -> bool:
        if message.id not in self.builds.inverted_messages:
            return False
        older_version = self.builds.new.versions.get(message.id, 0)
        return message.version is None or older_version < message.version < UNREADABLE_VERSION

    def _invert(self, message: Message) -> tuple[Message | None, set[Problem]]:
        """Run the inverses on one message. Return the result, or None if they fail, and the
        problems."""
        newer, older, id = self.builds.old, self.builds.new, message.id
        newer_versions = message_versions(newer.messages[id])
        older_versions = message_versions(older.messages[id])
        try:
            stored = newer.decode(id, message.body, message.version)
            fields = decode_any(encode(stored))
            fields = lowered(fields, newer_versions, older_versions, self._change_of(id))
            converted = older.decode(id, encode(fields))
            body = encode(converted)
            if len(body) > max(len(message.body), outside_bytes_max(self.builds.rules)):
                raise ValueError("its inverse makes it too large")
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (an inverse or a validator may raise anything)
            problem = Problem(newer_versions.name, "", "cannot be taken back", Harm.UNREADABLE)
            self.examples.setdefault(problem, str(error))
            return None, {problem}
        try:
            round_tripped = newer.decode(
                id, encode(lifted(converted, older_versions.current, newer_versions))
            )
            losses = dict(problems_of(differences(stored, round_tripped, newer.shapes)))
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (an upcaster may raise anything)
            losses = failed_round_trip(newer_versions.name, error)
        self.examples = losses | self.examples
        return Message(id, older_versions.current, body), {*losses}

    @cached_property
    def _change_of(self) -> Callable[[int], ClassChange]:
        return cache(self.builds.message_change)


def _apply(rewrite: Rewrite, state: State) -> None:
    rewrite.apply(state, rewrite.thing, rewrite.results)


def _replace(part: Part, things: list[tuple[Any, Message]], state: State) -> None:
    assert part.replace is not None
    part.replace(state, things)
