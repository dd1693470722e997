"""Has the replicas prepare their state for a new build, so that its activation is no pause.

While the leader wants to activate a build, it asks its own logic and its peers at each housekeeping
how far they are, and asking is what starts them. It proposes the build once it and a majority are
ready. None of this is replicated: a replica that is not ready reaches the same state, only later.
A replica of an older release counts as ready, as does one without memory for a second copy.

If the new build cannot read the leader's state, the leader says why, and keeps asking: commands may
correct the data. A replica that is no longer asked frees its copy.
"""

from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, field

from ...raft import Raft, Role
from ...shm import Producer
from ..protocol.build_offer import BuildOffer
from ..protocol.preparation import Preparation, Progress, Stage, pack_request
from .memory_room import NEARLY_FULL, ROOMY, MemoryRoom

FIRST_VERSION = 8
"""The first cluster version whose replicas know the message."""
UNASKED_NS = 10_000_000_000
"""How long a copy is kept without a request; enough for an election or a restart."""
MESSAGES = {
    Stage.PREPARING: ("notice", "Preparing the state for the new build of the app."),
    Stage.FAILED: (
        "warning",
        "The new build of the app is not used: {}. It takes effect once it can read the state.",
    ),
    Stage.STOPPED: (
        "warning",
        (
            "This replica has stopped preparing for the new build, since one of its upcasters or hooks "
            "hangs or crashes: restart the voters with other code."
        ),
    ),
    Stage.NO_MEMORY: (
        "warning",
        "This replica has no memory to prepare for the new build, so it will pause at the switch.",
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
    _asked_ns: int | None = field(default=None, init=False)
    """When logic was last asked; None if it has no copy."""
    _is_waiting: bool = field(default=False, init=False)
    """Whether logic has yet to reply, so that one that is stuck gets no more requests."""
    _was_short: bool = field(default=False, init=False)
    """Whether a copy has filled the memory. Another would do the same."""
    _reported: set[Stage] = field(factory=set[Stage], init=False)

    # The leader

    def is_ready(self, rules: int, now_ns: int) -> bool:
        """Whether the offered build can be activated with this cluster version. If not, ask again."""
        raft, electors = self.raft, self.raft.membership.electors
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
            self.send(Preparation(raft.id, id, raft.term, rules))
        self._ask_logic(rules, now_ns)
        return False

    def forget(self) -> None:
        """This replica does not lead, or wants no other build."""
        self.progress.clear()

    @property
    def failure(self) -> str:
        """Why this leader does not propose the offered build; empty if nothing is wrong."""
        return self.progress.get(self.raft.id, Progress()).failure

    def status(self, replica: int) -> dict[str, Any] | None:
        """How far a replica is, for the tools; None unless a build is being prepared."""
        progress = self.progress.get(replica)
        return progress and {"stage": progress.stage.name.lower(), "percent": progress.percent}

    # Every replica

    def received(self, message: Preparation, now_ns: int) -> None:
        """Pass the leader's request on to logic, or record a peer's reply."""
        raft = self.raft
        if message.term != raft.term:
            return
        if message.rules and message.source == raft.leader_id:
            self._ask_logic(min(message.rules, 0xFFFF), now_ns)
        elif not message.rules and raft.role is Role.LEADER and message.stage <= max(Stage):
            self.progress[message.source] = Progress(
                Stage(message.stage), min(message.percent, 100)
            )

    def answered(self, progress: Progress) -> None:
        """Take logic's reply."""
        self._is_waiting = False
        if self._asked_ns is not None:
            self._publish(progress)

    def poll(self, now_ns: int) -> None:
        """Have logic free a copy that is no longer wanted, or for which there is no room."""
        if self._asked_ns is None or self._is_waiting:
            return
        is_unwanted = now_ns - self._asked_ns > UNASKED_NS
        if (is_unwanted or self.memory.level == NEARLY_FULL) and self.apply.write(pack_request(0)):
            self._asked_ns, self._is_waiting = None, True
            self._reported.clear()
            self._was_short = not is_unwanted

    def _ask_logic(self, rules: int, now_ns: int) -> None:
        if self._asked_ns is None and (self._was_short or self.memory.level != ROOMY):
            self._publish(Progress(Stage.NO_MEMORY))
        elif not self._is_waiting and self.apply.write(pack_request(rules)):
            self._asked_ns, self._is_waiting = now_ns, True

    def _publish(self, progress: Progress) -> None:
        raft, stage = self.raft, progress.stage
        if raft.role is Role.LEADER:
            self.progress[raft.id] = progress
        elif self.offers.get(raft.leader_id, BuildOffer()).rules >= FIRST_VERSION:
            self.send(Preparation(raft.id, raft.leader_id, raft.term, 0, stage, progress.percent))
        if stage not in self._reported and stage in MESSAGES:
            level, message = MESSAGES[stage]
            self.report({level: message.format(progress.failure.removesuffix("."))})
        self._reported.add(stage)
