"""Has the replicas prepare their state for a new build, so that its activation is no pause.

While the leader wants to activate a build, it asks its own logic and its peers at each housekeeping
how far they are, and asking is what starts them. It proposes the build once it and a majority are
ready. None of this is replicated: a replica that is not ready reaches the same state, only later.
A replica of an older release counts as ready, as does one without memory for a second copy.

If the new build cannot read the leader's state, the leader says why, and keeps asking: commands may
correct the data. A replica that is no longer asked frees its copy.

For `leftfold upgrade --back` and `--now`, the leader asks whenever that command asks it, and proposes
nothing until the command requests the switch. So a new leader has nothing to inherit, and a command
that is interrupted changes nothing.
"""

from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, field

from ...raft import Raft, Role
from ...shm import Producer
from ..protocol.build_offer import BuildOffer
from ..protocol.preparation import Goal, Preparation, Progress, Stage, pack_request
from .memory_room import NEARLY_FULL, ROOMY, MemoryRoom

FIRST_VERSION = 8
"""The first cluster version whose replicas know the message."""
UNASKED_NS = 10_000_000_000
"""How long a copy is kept without a request; enough for an election or a restart."""
OPERATOR_NS = 3_000_000_000
"""How long an operator's request holds back a rollout, which needs another copy."""
MESSAGES = {
    Stage.PREPARING: ("notice", "Preparing the state for the {which} build of the app."),
    Stage.FAILED: (
        "warning",
        "The new build of the app is not used: {why}. It takes effect once it can read the state.",
    ),
    Stage.STOPPED: (
        "warning",
        (
            "This replica has stopped preparing for the {which} build, since one of its upcasters or "
            "hooks hangs or crashes: restart the voters with other code."
        ),
    ),
    Stage.NO_MEMORY: (
        "warning",
        "This replica has no memory to prepare for the {which} build, so it will pause at the switch.",
    ),
}


@define(eq=False)
class Preparations:
    """See the module docstring."""

    raft: Raft
    offers: Mapping[int, BuildOffer]
    apply: Producer
    memory: MemoryRoom
    send: Callable[[Preparation], None]
    report: Callable[[dict[str, Any]], None]
    progress: dict[int, Progress] = field(factory=dict[int, Progress], init=False)
    """On a leader that is asking: the last reply of each replica, including its own."""
    _goal: Goal | None = field(default=None, init=False)
    """What this leader is asking for. Late replies about anything else are ignored."""
    _operator_until_ns: int = field(default=0, init=False)
    _asked_for: Goal = field(default=Goal.ROLLOUT, init=False)
    """The goal of the last request to logic."""
    _asked_ns: int | None = field(default=None, init=False)
    """When logic was last asked; None if it has no copy."""
    _is_waiting: bool = field(default=False, init=False)
    """Whether logic has yet to reply, so that one that is stuck gets no more requests."""
    _was_short: bool = field(default=False, init=False)
    """Whether a copy has filled the memory. Another would do the same."""
    _reported: set[Stage] = field(factory=set[Stage], init=False)

    # The leader

    def is_ready(self, rules: int, now_ns: int, goal: Goal = Goal.ROLLOUT) -> bool:
        """Whether that build can be activated with this cluster version. If not, ask again."""
        raft, electors = self.raft, self.raft.membership.electors
        if goal is not self._goal:
            self._goal, self.progress = goal, {}
        self.progress = {
            id: each for id, each in self.progress.items() if id in {raft.id, *self.offers}
        }
        peers = [id for id, offer in self.offers.items() if offer.rules >= FIRST_VERSION]
        ready = {*self.offers.keys() - peers} | {
            id for id, each in self.progress.items() if each.stage in (Stage.READY, Stage.NO_MEMORY)
        }
        if raft.id in ready and 2 * len(ready & electors) > len(electors):
            return True
        for id in peers:
            self.send(Preparation(raft.id, id, raft.term, rules, goal=goal))
        self._ask_logic(rules, goal, now_ns)
        return False

    def for_operator(self, rules: int, now_ns: int, goal: Goal) -> tuple[bool, str]:
        """Whether an operator's command should stop waiting; and if so, why a rollback would fail.

        It does not wait for what may never end: `--now` is the way out of a rollout's preparation.
        """
        is_rolling_out = self._goal is Goal.ROLLOUT and not self.failure
        has_older = any(offer.rules < FIRST_VERSION for offer in self.offers.values())
        if has_older or (goal is Goal.NOW and is_rolling_out):
            return True, ""
        self._operator_until_ns = now_ns + OPERATOR_NS
        own = self.progress.get(self.raft.id, Progress()) if goal is self._goal else Progress()
        if own.stage in (Stage.FAILED, Stage.STOPPED):
            self.forget()
            return True, own.failure if goal is Goal.BACK else ""
        return self.is_ready(rules, now_ns, goal), ""

    def serves_operator(self, now_ns: int) -> bool:
        """Whether an operator's command is waiting for this leader's preparation."""
        return self.raft.role is Role.LEADER and now_ns < self._operator_until_ns

    def forget(self) -> None:
        """This replica does not lead, or wants no other build."""
        self.progress.clear()
        self._goal, self._operator_until_ns = None, 0

    @property
    def failure(self) -> str:
        """Why this leader does not propose the offered build; empty if nothing is wrong."""
        own = self.progress.get(self.raft.id, Progress())
        return own.failure if self._goal is Goal.ROLLOUT else ""

    def status(self, replica: int) -> dict[str, Any] | None:
        """How far a replica is, for the tools; None unless a build is being prepared."""
        progress = self.progress.get(replica)
        return progress and {"stage": progress.stage.name.lower(), "percent": progress.percent}

    # Every replica

    def received(self, message: Preparation, now_ns: int) -> None:
        """Pass the leader's request on to logic, or record a peer's reply."""
        raft = self.raft
        if message.term != raft.term or message.goal > max(Goal):
            return
        if message.rules and message.source == raft.leader_id:
            self._ask_logic(min(message.rules, 0xFFFF), Goal(message.goal), now_ns)
        elif not message.rules and message.goal == self._goal and message.stage <= max(Stage):
            self.progress[message.source] = Progress(
                Stage(message.stage), min(message.percent, 100)
            )

    def answered(self, progress: Progress) -> None:
        """Take logic's reply."""
        self._is_waiting = False
        if self._asked_ns is not None:
            self._publish(progress, self._asked_for)

    def poll(self, now_ns: int) -> None:
        """Have logic free a copy that is no longer wanted, or for which there is no room."""
        if self._asked_ns is None or self._is_waiting:
            return
        is_unwanted = now_ns - self._asked_ns > UNASKED_NS
        if (is_unwanted or self.memory.level == NEARLY_FULL) and self.apply.write(pack_request(0)):
            self._asked_ns, self._is_waiting = None, True
            self._reported.clear()
            self._was_short = not is_unwanted

    def _ask_logic(self, rules: int, goal: Goal, now_ns: int) -> None:
        if self._asked_ns is None and (self._was_short or self.memory.level != ROOMY):
            self._publish(Progress(Stage.NO_MEMORY), goal)
        elif not self._is_waiting and self.apply.write(pack_request(rules, goal)):
            if goal is not self._asked_for:
                self._reported.clear()
            self._asked_ns, self._asked_for, self._is_waiting = now_ns, goal, True

    def _publish(self, progress: Progress, goal: Goal) -> None:
        raft, stage = self.raft, progress.stage
        if raft.role is Role.LEADER:
            if goal is self._goal:
                self.progress[raft.id] = progress
        elif self.offers.get(raft.leader_id, BuildOffer()).rules >= FIRST_VERSION:
            percent = progress.percent
            self.send(Preparation(raft.id, raft.leader_id, raft.term, 0, stage, percent, goal))
        if stage is Stage.FAILED and goal is not Goal.ROLLOUT:
            return  # The command says why, and nothing takes effect later.
        if stage not in self._reported and stage in MESSAGES:
            level, message = MESSAGES[stage]
            which = "previous" if goal is Goal.BACK else "new"
            why = progress.failure.removesuffix(".")
            self.report({level: message.format(which=which, why=why)})
        self._reported.add(stage)
