"""The core behaves as written in tests/raft/scenarios: each file there is a script with the events
that must follow.

A line that starts with `>` is an instruction, and one that starts with `#` is a comment. Every
other line is an event in the cluster, in order; the test compares them word by word.
`LEFTFOLD_REWRITE=1 pytest tests/raft/test_raft_scenarios.py` regenerates the events; review the
diff before you commit it.

    > cluster 3 [seed 7]       three running replicas     > cluster 2 + 1    two voters, a learner
    > tick 1 [x 12]            advance replica 1's clock  > settle [1 2]     deliver, sync, apply
    > deliver [1 2]            deliver what has been sent (from 1 to 2)
    > drop [1 2]               lose it                    > sync 1 [2]       finish (2) disk writes
    > apply 1                  logic applies              > propose 1 word   > read 1
    > crash 1                  unsynced writes are lost   > restart 1
    > log 1                    show its log as index:term, durable up to, commit
    > join 4                   start a new replica, which knows no members
    > change 1 add 4 promote 4 remove 2 3          ask replica 1 to change the members
    > transfer 1 to 2          transfer the leadership
    > snapshot 1               write its state to disk    > compact 1        delete the log before it
    > fetch 1 [x 3]            its journal answers (3) reads
    > check 3 [damaged]        its journal has read back the received snapshot
    > harm 2 5                 entry 5 on its disk becomes unreadable (while it is down)
"""

import os
from collections.abc import Callable
from pathlib import Path

import pytest
from simulated_raft.cluster import SimulatedCluster

from leftfold.raft import Change, Message, Refused

SCENARIOS = sorted(Path(__file__).with_name("scenarios").glob("*.txt"))


class ScenarioRunner:
    """Executes one script. Each instruction is a method; the events are added to `lines`."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.cluster = SimulatedCluster(1)

    def run(self, instruction: str) -> list[str]:
        self.lines = []
        word, *arguments = instruction.split()
        handlers: dict[str, Callable[..., None]] = {
            "cluster": self.create_cluster,
            "tick": self.tick,
            "settle": self.settle,
            "deliver": self.deliver,
            "drop": self.drop,
            "sync": self.sync,
            "apply": self.apply,
            "propose": self.propose,
            "read": self.read,
            "crash": self.crash,
            "restart": self.restart,
            "log": self.log,
            "join": self.join,
            "change": self.change,
            "transfer": self.transfer,
            "snapshot": self.snapshot,
            "compact": self.compact,
            "fetch": self.fetch,
            "check": self.check,
            "harm": self.harm,
        }
        handlers[word](*arguments)
        return self.lines

    def record(self, line: str) -> None:
        self.lines.append(line)

    def create_cluster(self, size: str, *rest: str) -> None:
        options = dict(zip(rest[::2], rest[1::2], strict=True))
        self.cluster = SimulatedCluster(
            int(size),
            int(options.get("seed", 0)),
            lambda line: self.record(line),
            learners=int(options.get("+", 0)),
            chunk_bytes_max=60,
            chunks_in_flight_bytes_max=120,
        )

    def tick(self, id: str, x: str = "x", times: str = "1") -> None:
        assert x == "x"
        for _ in range(int(times)):
            self.cluster.tick(int(id))

    def settle(self, *ids: str) -> None:
        self.cluster.settle(frozenset(map(int, ids)))

    def deliver(self, *pair: str) -> None:
        for message in self._take(*pair):
            self.cluster.deliver(message)

    def drop(self, *pair: str) -> None:
        self.record(f"{len(self._take(*pair))} lost")

    def sync(self, id: str, count: str | None = None) -> None:
        self.cluster.sync(int(id), None if count is None else int(count))

    def apply(self, id: str) -> None:
        self.cluster.apply(int(id))
        applied = self.cluster.replicas[int(id)].applied
        words = " ".join("-" if entry.kind else entry.body.decode() for entry in applied)
        self.record(f"{id} has applied {words}")

    def propose(self, id: str, word: str) -> None:
        if self.cluster.propose(int(id), word.encode()) is None:
            self.record("refused")

    def read(self, id: str) -> None:
        if not self.cluster.read(int(id)):
            self.record("refused")

    def crash(self, id: str) -> None:
        self.cluster.crash(int(id))

    def restart(self, id: str) -> None:
        self.cluster.restart(int(id))

    def log(self, id: str) -> None:
        raft = self.cluster.raft(int(id))
        indexes = range(raft.log.first, raft.log.last + 1)
        entries = " ".join(f"{n}:{raft.log.term_at(n)}" for n in indexes)
        self.record(
            f"{id} holds {entries or 'nothing'}; durable {raft.durable}; commit {raft.commit}"
        )

    def join(self, id: str) -> None:
        self.cluster.join(int(id))

    def change(self, id: str, *words: str) -> None:
        ids: dict[str, list[int]] = {"add": [], "promote": [], "remove": []}
        kind = ""
        for word in words:
            if word in ids:
                kind = word
            else:
                ids[kind].append(int(word))
        change = Change(
            add=dict.fromkeys(ids["add"], b""), promote=ids["promote"], remove=ids["remove"]
        )
        result = self.cluster.change(int(id), change)
        if isinstance(result, Refused):
            self.record(f"refused: {result.sentence}")

    def transfer(self, id: str, to: str, target: str) -> None:
        assert to == "to"
        if not self.cluster.transfer(int(id), int(target)):
            self.record("refused")

    def snapshot(self, id: str) -> None:
        while self.cluster.replicas[int(id)].to_apply:
            self.cluster.apply(int(id))
        self.cluster.snapshot(int(id))

    def compact(self, id: str) -> None:
        self.cluster.compact(int(id))

    def fetch(self, id: str, x: str = "x", times: str = "1") -> None:
        assert x == "x"
        for _ in range(int(times)):
            self.cluster.fetch(int(id))

    def check(self, id: str, *how: str) -> None:
        self.cluster.check(int(id), damaged=how == ("damaged",))

    def harm(self, id: str, index: str) -> None:
        self.cluster.damage_entry(int(id), int(index))

    def _take(self, *pair: str) -> list[Message]:
        """Remove and return the messages in flight: all, or those from one replica to another."""
        ends = tuple(map(int, pair))
        taken = [m for m in self.cluster.wire if not ends or (m.source, m.target) == ends]
        self.cluster.wire = [m for m in self.cluster.wire if m not in taken]
        return taken


def perform(script: str) -> str:
    """Run the script, and return it with the events that occurred."""
    runner, lines = ScenarioRunner(), list[str]()
    for line in script.splitlines():
        if line.startswith("> "):
            lines.append(line)
            lines.extend(f"  {event}" for event in runner.run(line[2:]))
        elif line.startswith("#") or not line.strip():
            lines.append(line.rstrip())
    return "\n".join(lines) + "\n"


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_events_match_the_scenario(path: Path) -> None:
    script = path.read_text()
    actual = perform(script)
    if os.environ.get("LEFTFOLD_REWRITE"):
        path.write_text(actual)
        return

    assert actual == script


def test_there_are_scenarios_and_a_different_event_is_noticed() -> None:
    script = "> cluster 1\n> tick 1\n  something else happened\n"

    assert len(SCENARIOS) >= 3
    assert perform(script) != script
