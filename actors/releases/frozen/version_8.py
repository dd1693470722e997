"""The verdicts of cluster version 8, which its logs replay.

That version looks only for fields that are gone, in actors, timers, effects and running jobs. Any
upcaster is consent for its whole class, a migration counts as soon as it has started its jobs, and a
rollback is judged by types, like any other build.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property

import msgspec
from attrs import Factory, define

from ...context import Output
from ...machine_state.pending_effects import EFFECT, decode_effect
from ...machine_state.state import AppliedMigration, State
from ...machine_state.timers import Timer
from ...message import is_boxed
from ...schema.routes import reply_types
from ..converting.findings import Instances
from ..converting.stored_messages import timers_with
from ..judge_protocol import Plan
from ..report import counted
from .findings import Check, Findings
from .lost_values import Losses, Lost
from .meanings import Problem
from .migration_history import MigrationHistory
from .obstacles import Obstacle, holding
from .version_9 import Handover, not_cancelled


@define(eq=False)
class LossCheck:
    """Finds the actors of one type that hold a value in a field that is gone."""

    losses: Losses
    findings: Findings = Factory(Findings)
    converts: bool = False

    def examine(self, batch: Instances) -> Instances:
        """Record what these actors lose. All of them pass."""
        self.findings.forget(batch)
        for key, instance in batch.items():
            self.findings.add(key, (Problem(*lost) for lost in self.losses.count([instance])))
        return batch


class Version8History(MigrationHistory):
    """A migration has run once the log knows its name."""

    def is_undone(self, name: str) -> bool:
        return False

    def is_outdated(self, name: str) -> bool:
        return False

    def unfinished_job(self, name: str) -> int | None:
        return None

    def vouching(self, holders: int) -> list[AppliedMigration]:
        return [*self.applied.values(), *self.starting.values()]


class Version8Handover(Handover):
    """A change of build in which neither side has a later cluster version."""

    @property
    def compares_types(self) -> bool:
        return True

    @cached_property
    def migrations(self) -> MigrationHistory:
        return Version8History(self.old, self.new, self.state)

    @cached_property
    def checks(self) -> dict[int, Check]:
        return {id: LossCheck(losses) for id, losses in self.losses.items()}

    def plan(self) -> Plan:
        return Plan(self._unreadable_timers(), self._dropped_types, None)

    def records(self, state: State) -> None:
        """This version remembers nothing."""

    def _stored_actors(self, actor_type: int) -> Instances:
        return self.state.actors[actor_type]

    def _unreadable_timers(self) -> list[Timer]:
        return timers_with(self.state, self.unreadable)

    def _message_obstacles(self) -> Iterator[Obstacle]:
        yield from self._effect_losses()
        yield from self._job_losses()

    def _timer_obstacles(self, outputs: Iterable[Output]) -> Iterator[Obstacle]:
        losses = self._losses("messages", self.old.timers.keys() - self.unreadable)
        left = not_cancelled(self.timers.with_messages({*losses, *self.unreadable}), outputs)
        for id in sorted({timer.message_id for timer in left}):
            route = self.old.timers[id]
            bodies = [t.body for t in left if t.message_id == id]
            name = route.method.name
            taking = f'call take_timers(actor, "{name.rpartition(".")[2]}") in a @migration'
            if id in self.unreadable:
                change = "takes other arguments" if id in self.new.timers else "is gone"
                problem = f"{name} {change}, and has {counted(len(bodies), 'pending timer')}"
                yield Obstacle(problem, f"keep the method, give its new name `was=`, or {taking}")
                continue
            held = losses[id].count(map(route.decode, bodies))
            for lost in sorted(held):
                remedy = f"keep it until they have fired, or {taking}"
                yield Obstacle(holding(Problem(*lost), held[lost], "pending timer"), remedy)

    def _effect_losses(self) -> Iterator[Obstacle]:
        """An effect holds its message, and its result while that waits for delivery."""
        old = self.old
        timers = self.state.timers
        messages = {route.message for route in old.results.values()}
        classes = messages | {reply for message in messages for reply in reply_types(message)}
        losses = self._losses(
            "messages", (id for id, cls in old.messages.items() if cls in classes)
        )
        held = Counter[tuple[int, Lost]]()
        dropped = (each.timer for each in timers.dropped.values())
        for timer in (*timers_with(self.state, {EFFECT}), *dropped) if losses else ():
            effect = decode_effect(timer.body)
            for part in (effect, effect.outcome):
                if part is None or (id := part.message_id) not in losses:
                    continue
                with suppress(msgspec.MsgspecError):  # The outcome of a returned post is the post.
                    value = old.decode(id, part.body, part.version)
                    value = old.messages[id](value) if is_boxed(old.messages[id]) else value
                    held.update((id, lost) for lost in losses[id].count([value]))
        for (id, lost), count in sorted(held.items()):
            remedy = "keep it until `leftfold effects` lists none"
            if "boxed" not in (was := self.old_classes.schema["messages"][str(id)]):
                remedy += f", or give {was['name']} version={was['version'] + 1} and an @upcast"
            yield Obstacle(holding(Problem(*lost), count, "pending effect"), remedy)

    def _job_losses(self) -> Iterator[Obstacle]:
        """If the method of a running job is gone, the conversion refuses the build."""
        jobs = self.state.jobs.running.values()
        calls = [call for job in jobs for call in (*job.commands, job.then) if call is not None]
        for id, losses in self._losses("messages", {call.message_id for call in calls}).items():
            held = losses.count(self.old.decode(id, c.body) for c in calls if c.message_id == id)
            for lost in sorted(held):
                remedy = "keep it until `leftfold jobs` shows that they have ended"
                yield Obstacle(holding(Problem(*lost), held[lost], "running job"), remedy)
