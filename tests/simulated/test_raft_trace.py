"""Replicas satisfy the safety properties of the Raft paper. The test checks their traces from
a run in which the leader is killed."""

import itertools
import json
from pathlib import Path
from typing import Any

import pytest
from simulated_cluster import loaded

from leftfold.raft import EventKind, Membership, Observation, Role
from leftfold.runtime.consensus.raft_trace import RaftTrace
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.clock import Clock

NAME = "raft-trace.jsonl"


class TracedLog:
    """One replica's log by index, as its trace describes it."""

    def __init__(self, id: int) -> None:
        self.id = id
        self.terms: dict[int, int] = {}
        self.commit = self.term = 0
        self.message: dict[str, Any] = {}

    def take(self, line: dict[str, Any]) -> None:
        assert line["id"] == self.id
        match line["what"]:
            case "start":
                self._start(line)
            case "message":
                self.message = line["message"]
                assert line["term"] >= self.term
            case "append":
                self._append(line)
            case "truncate":
                assert line["first"] > self.commit, f"committed entries were removed: {line}"
                self.terms = {i: t for i, t in self.terms.items() if i < line["first"]}
            case "restore":
                self.terms = {line["first"]: 0}  # Its term is in the snapshot.
        if line["what"] != "start":
            assert line["term"] >= self.term, f"the term went back: {line}"
            assert self.commit <= line["commit"] <= line["last"], f"commit: {line}"
            assert line["durable"] <= line["last"]
            self.commit = line["commit"]
        self.term = line["term"]

    def _start(self, line: dict[str, Any]) -> None:
        """After a restart, committed entries must still be there. Entries that were not durable may
        be gone."""
        starts = [*line["terms"], [line["last"] + 1, 0]]
        terms = {
            index: term
            for (first, term), (after, _) in itertools.pairwise(starts)
            for index in range(max(1, first), after)
        }
        for index, term in terms.items():
            assert self.terms.get(index, term) in (0, term) or index > self.commit
        self.terms = terms
        self.commit = 0

    def _append(self, line: dict[str, Any]) -> None:
        """A leader's own entries have its term. A follower's must have arrived in the preceding
        message (§5.3, leader append-only)."""
        for index in range(line["first"], line["last"] + 1):
            assert index not in self.terms, f"overwritten without a truncation: {line}"
            if line["role"] == "leader":
                self.terms[index] = line["term"]
            else:
                [term] = [
                    term
                    for entry_index, term, *_ in self.message["entries"]
                    if entry_index == index
                ]
                self.terms[index] = term


def lines_of(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


@pytest.mark.long
def test_the_traces_of_a_cluster_satisfy_raft_safety() -> None:
    with loaded(raft_trace=NAME, pause_s=0.02) as (cluster, load):
        cluster.run(0.3)
        for _ in range(2):
            (leader := cluster.leader()).kill()
            load.wait_until_served()
            leader.start()
            cluster.wait_until_ready(leader)
            load.wait_until_served()
        merged = [line for replica in cluster for line in lines_of(replica.directory / NAME)]
        answered = len(load.totals)

    logs = {replica.id: TracedLog(replica.id) for replica in cluster}
    merged.sort(key=lambda line: int(line["t_ns"]))  # A stable sort keeps the order in each file.
    leaders: dict[int, int] = {}
    committed: dict[int, int] = {}
    for line in merged:
        log = logs[line["id"]]
        before = log.commit
        log.take(line)
        if line["what"] == "role" and line["role"] == "leader":
            assert leaders.setdefault(line["term"], line["id"]) == line["id"], "election safety"
            for index, term in committed.items():
                assert log.terms.get(index, term) in (0, term), "leader completeness"
        if line["what"] == "commit":
            for index in range(before + 1, log.commit + 1):
                term = log.terms.get(index, 0)
                assert committed.setdefault(index, term) in (0, term), "state machine safety"
    for first in logs.values():
        for second in logs.values():
            shared = first.terms.keys() & second.terms.keys()
            agreed = [i for i in shared if first.terms[i] == second.terms[i]]
            through = max(agreed, default=0)
            assert all(first.terms[i] == second.terms[i] for i in shared if i <= through), (
                "matching"
            )
    assert len(leaders) >= 3
    # An entry holds a batch of commands, but at most one of each of the load's four tasks.
    assert len(committed) >= answered / 4 > 10
    assert {line["what"] for line in merged} >= {"start", "message", "durable", "append", "commit"}


def test_a_joint_configuration_is_written_with_both_halves(tmp_path: Path) -> None:
    joint = Membership(voters=[1, 3], outgoing=[1, 2], learners=[4])
    trace = RaftTrace.open(tmp_path / NAME, Clock())
    trace.observed(
        Observation(
            what=EventKind.MEMBERSHIP,
            id=1,
            term=2,
            voted_for=1,
            role=Role.LEADER,
            commit=3,
            last=4,
            durable=4,
            membership=joint,
        )
    )
    [line] = lines_of(tmp_path / NAME)
    assert (line["voters"], line["outgoing"], line["learners"]) == ([1, 3], [1, 2], [4])


def test_a_trace_that_cannot_be_written_is_reported_to_the_operator(tmp_path: Path) -> None:
    with pytest.raises(OperatorError, match=r"Cannot write the trace .*: Is a directory"):
        RaftTrace.open(tmp_path, Clock())
