"""Has the replicas prepare their state for a new build, so that activating it causes no pause.

A *build* is one version of the app's code. To *prepare* is to convert a copy of the state for that
build in the background, which each replica's logic process does. A *rollout* is the automatic
switch to a build that all voters were restarted with.

A *goal* says why a preparation is wanted: for a rollout, or for an operator's `--back` or `--now`.
In this file, `rules` is the *cluster version* under which the build is to run: the number that
fixes leftfold's own replicated behavior.

While the leader wants to activate a build, it asks its own logic process (*logic*) and its peers
several times a second how far they are. The first such request starts the preparation. The leader
proposes the build once it is ready itself, and so is a majority. None of this is replicated: a
replica that is not ready reaches the same state, only later. A replica without memory for a second
copy counts as ready.

If the new build cannot read the leader's state, the leader puts the reason into the log, and the
build waits for `leftfold upgrade --now`. A replica that the leader no longer asks frees its copy of
the state.

For `leftfold upgrade --back` and `--now`, the leader asks the replicas only when that command polls
the leader, and proposes nothing until the command requests the switch. So a new leader has nothing
to inherit, and a command that is interrupted changes nothing.
"""

from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import Any

from attrs import define, evolve, field

from ...raft import Raft, Role
from ...shm import Producer
from ..protocol.build_offer import BuildOffer
from ..protocol.preparation import Goal, PreparationMessage, Progress, Stage, pack_request
from .admission.memory_room import NEARLY_FULL, ROOMY, MemoryRoom

UNASKED_NS = 10_000_000_000
"""How long a copy is kept without a request; enough for an election or a restart."""
OPERATOR_NS = 3_000_000_000
"""How long an operator's request holds back a rollout. The two would need different copies of the
state."""
RULES_MAX = 0xFFFF
"""The largest cluster version that a build's record can hold."""
MESSAGES = {
    Stage.PREPARING: ("notice", "Preparing the state for the {which} build of the app."),
    Stage.FAILED: (
        "warning",
        (
            "The new build of the app is not activated: {why}. Restart the voters with corrected "
            "code. If the data is at fault instead, correct it and run `leftfold upgrade --now`."
        ),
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


class CopyState(Enum):
    """What consensus knows about logic's second copy of the state.

        from       when                            to
        NONE       the leader asks                 ASKED
        ASKED      logic replies                   HELD
        HELD       the leader asks again           ASKED
        HELD       nobody asks for UNASKED_NS      FREEING
        HELD       memory is nearly full           TOO_LARGE
        FREEING    logic replies                   NONE

    Requests are sent only in NONE and HELD. So at most one is unanswered, and requests do not pile
    up in the ring of a logic process that is stuck.
    """

    NONE = auto()
    ASKED = auto()
    HELD = auto()
    FREEING = auto()
    TOO_LARGE = auto()
    """A copy has filled the memory. Another would do the same, so this state is final."""


@define(eq=False)
class Preparations:
    """A replica's part in preparing for a build. Every replica passes requests on to its logic, and
    the leader also sends them and counts the replies."""

    raft: Raft
    offers: Mapping[int, BuildOffer]
    """The build that each connected peer offers. Only the keys matter here: they show which peers
    can be reached."""
    apply: Producer
    """The ring, or queue in shared memory, that carries requests to logic."""
    memory: MemoryRoom
    send: Callable[[PreparationMessage], None]
    report: Callable[[dict[str, Any]], None]

    # The leader's poll of the replicas
    _goal: Goal | None = field(default=None, init=False)
    """What this leader is asking for, if anything. Late replies about other goals are ignored."""
    progress: dict[int, Progress] = field(factory=dict[int, Progress], init=False)
    """Each replica's last reply about `_goal`, including the leader's. Empty without a goal."""
    _operator_until_ns: int = field(default=0, init=False)
    """Until this time, an operator's request holds back a rollout."""

    # This replica's copy
    _copy: CopyState = field(default=CopyState.NONE, init=False)
    _asked_for: Goal = field(default=Goal.ROLLOUT, init=False)
    """The goal of the last request to logic."""
    _asked_ns: int = field(default=0, init=False)
    """The time of the last request to logic."""
    _reported: set[Stage] = field(factory=set[Stage], init=False)
    """The stages of this copy that have been logged, so that each is logged once."""

    # The leader

    def is_ready(self, rules: int, now_ns: int, goal: Goal = Goal.ROLLOUT) -> bool:
        """Return whether the goal's build can be activated under the cluster version `rules`.

        If it cannot be yet, this asks the replicas again.
        """
        raft = self.raft
        if goal is not self._goal:
            self._goal = goal
            self.progress = {}
        linked = {raft.id, *self.offers}
        self.progress = {id: reply for id, reply in self.progress.items() if id in linked}

        ready = {id for id in linked if self._counts_as_ready(id)}
        electors = raft.membership.electors
        has_quorum = 2 * len(ready & electors) > len(electors)
        if raft.id in ready and has_quorum:
            return True

        for id in self.offers:
            self.send(PreparationMessage(raft.id, id, raft.term, rules, goal=goal))
        self._ask_logic(rules, goal, now_ns)
        return False

    def _counts_as_ready(self, replica: int) -> bool:
        """Return whether a replica is ready. One that lacks the memory to prepare counts as ready,
        since waiting for it would not help."""
        return self.progress.get(replica, Progress()).stage in (Stage.READY, Stage.NO_MEMORY)

    def for_operator(self, rules: int, now_ns: int, goal: Goal) -> tuple[bool, str]:
        """Return whether an operator's command should stop waiting, and why its switch would fail,
        or "".

        `--now` does not wait while a rollout is being prepared. That preparation may never end, and
        `--now` is the operator's way out of it.
        """
        is_rolling_out = self._goal is Goal.ROLLOUT and not self.failure
        if goal is Goal.NOW and is_rolling_out:
            return True, ""
        self._operator_until_ns = now_ns + OPERATOR_NS
        own = self._own_progress(goal)
        if own.stage not in (Stage.FAILED, Stage.STOPPED):
            return self.is_ready(rules, now_ns, goal), ""
        self.forget()
        return True, own.failure

    def take_forecast(self, goal: Goal) -> str:
        """Return, only once, logic's finding of why the switch would be refused without the
        operator's consent, or ""."""
        own = self._own_progress(goal)
        if own.forecast:
            self.progress[self.raft.id] = evolve(own, forecast="")
        return own.forecast

    def _own_progress(self, goal: Goal) -> Progress:
        """Return how far this leader's logic has come toward a goal."""
        if goal is not self._goal:
            return Progress()
        return self.progress.get(self.raft.id, Progress())

    def serves_operator(self, now_ns: int) -> bool:
        """Return whether an operator's command is waiting for this leader's preparation."""
        return self.raft.role is Role.LEADER and now_ns < self._operator_until_ns

    def forget(self) -> None:
        """Stop asking the replicas, because this one does not lead or wants no other build."""
        self._goal = None
        self.progress.clear()
        self._operator_until_ns = 0

    @property
    def failure(self) -> str:
        """Why this leader does not propose the offered build; empty if nothing is wrong."""
        return self._own_progress(Goal.ROLLOUT).failure

    def status(self, replica: int) -> dict[str, Any] | None:
        """Return how far a replica is, for the tools, or None unless a build is being prepared."""
        progress = self.progress.get(replica)
        if progress is None:
            return None
        return {"stage": progress.stage.name.lower(), "percent": progress.percent}

    # Every replica

    def received(self, message: PreparationMessage, now_ns: int) -> None:
        """Pass the leader's request on to logic, or record a peer's reply."""
        raft = self.raft
        # Ignore a message from another term, and goals and stages that this leftfold does not know.
        if message.term != raft.term or message.goal > max(Goal):
            return
        # A request names a cluster version, and a reply has 0 there.
        is_request = message.rules != 0
        if is_request and message.source == raft.leader_id:
            self._ask_logic(min(message.rules, RULES_MAX), Goal(message.goal), now_ns)
        elif not is_request and message.goal == self._goal and message.stage <= max(Stage):
            percent = min(message.percent, 100)
            self.progress[message.source] = Progress(Stage(message.stage), percent)

    def answered(self, progress: Progress) -> None:
        """Take logic's reply."""
        if self._copy is CopyState.ASKED:
            self._copy = CopyState.HELD
            self._publish(progress, self._asked_for)
        elif self._copy is CopyState.FREEING:
            self._copy = CopyState.NONE

    def poll(self, now_ns: int) -> None:
        """Have logic free a copy that is no longer wanted, or for which there is no room."""
        if self._copy is not CopyState.HELD:
            return
        if now_ns - self._asked_ns > UNASKED_NS:
            self._free_copy(CopyState.FREEING)
        elif self.memory.level == NEARLY_FULL:
            self._free_copy(CopyState.TOO_LARGE)

    def _free_copy(self, next_state: CopyState) -> None:
        """Ask logic to free its copy, by a request with the cluster version 0."""
        if self.apply.write(pack_request(0)):  # If the ring is full, the next poll tries again.
            self._copy = next_state
            self._reported.clear()

    def _ask_logic(self, rules: int, goal: Goal, now_ns: int) -> None:
        """Have logic begin or continue its preparation, and report how far it is."""
        if self._lacks_memory():
            self._publish(Progress(Stage.NO_MEMORY), goal)
            return
        awaits_reply = self._copy in (CopyState.ASKED, CopyState.FREEING)
        if awaits_reply or not self.apply.write(pack_request(rules, goal)):
            return
        if goal is not self._asked_for:
            self._reported.clear()
        self._copy = CopyState.ASKED
        self._asked_for = goal
        self._asked_ns = now_ns

    def _lacks_memory(self) -> bool:
        """Return whether logic has no copy, and no room to begin one."""
        if self._copy in (CopyState.ASKED, CopyState.HELD):
            return False
        return self._copy is CopyState.TOO_LARGE or self.memory.level != ROOMY

    def _publish(self, progress: Progress, goal: Goal) -> None:
        """Tell the leader and the operator how far this replica is."""
        raft = self.raft
        if raft.role is Role.LEADER:
            if goal is self._goal:
                self.progress[raft.id] = progress
        elif raft.leader_id in self.offers:
            # The cluster version 0 marks the message as a reply.
            reply = PreparationMessage(
                raft.id, raft.leader_id, raft.term, 0, progress.stage, progress.percent, goal
            )
            self.send(reply)
        self._log_stage(progress, goal)

    def _log_stage(self, progress: Progress, goal: Goal) -> None:
        stage = progress.stage
        if stage is Stage.FAILED and goal is not Goal.ROLLOUT:
            return  # The operator's command says why, and nothing takes effect later.
        if stage not in self._reported and stage in MESSAGES:
            level, message = MESSAGES[stage]
            which = "previous" if goal is Goal.BACK else "new"
            why = progress.failure.removesuffix(".")
            self.report({level: message.format(which=which, why=why)})
        self._reported.add(stage)
