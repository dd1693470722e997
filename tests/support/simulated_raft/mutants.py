"""Mutation testing for raft/: breaks one rule at a time in a copy, and expects a test to fail.

    PYTHONPATH=tests/support python -m simulated_raft.mutants [--seeds N] [--only WORD] [--jobs N]

It prints a table: the broken rule, the first quick test of raft/ that fails, and the first failure
among N random histories of steps and N of episodes (campaign.py); `-` means that nothing
failed. Some mutants fail only the quick tests, because they rarely matter in random histories or do
not affect safety, such as a membership change that never completes. The repository is not modified.
The program fails if a mutant survives, if the episodes miss a mutant of the wiped-disk rule in
`repair.py`, if a mutation no longer matches the source, or if the unmodified copy fails. It takes a
few minutes on two idle cores.
"""

import argparse
import concurrent.futures
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from attrs import frozen
from paths import ROOT, SUPPORT, TESTS

RAFT = ROOT / "raft"
QUICK = sorted(
    str(path)
    for path in (TESTS / "raft").glob("test_raft_*.py")
    if path.stem.removeprefix("test_raft_") not in {"cluster", "messages", "mutants", "trace"}
)
SEEDS = 300
FIRST = 500_000


@frozen
class Mutant:
    """One mutation: in `file`, `old` becomes `new`; `what` describes the broken rule."""

    what: str
    file: str
    old: str
    new: str
    # Part of the rule for wiped disks: random episodes must catch this mutant.
    in_episodes: bool = False


MUTANTS = (
    Mutant(
        "a vote is not persisted",
        "core.py",
        "HardState(self.term, self.voted_for, commit)",
        "HardState(self.term, self._submitted_hard_state.voted_for, commit)",
    ),
    Mutant(
        "a vote is sent before it is durable",
        "core.py",
        "self._send(reply, promises=granted and not message.pre_vote)",
        "self._send(reply)",
    ),
    Mutant(
        "two votes in a term",
        "core.py",
        "may_vote = self.voted_for in (0, message.source) and self.leader_id == 0",
        "may_vote = self.leader_id == 0",
    ),
    Mutant(
        "a vote for a log that is behind",
        "log.py",
        "return (last_term, last_index) >= (self.last_term, self.last)",
        "return last_index >= self.last",
    ),
    Mutant(
        "an entry of an earlier term is committed by counting",
        "core.py",
        "if index > self.commit and self.log.term_at(index) == self.term:",
        "if index > self.commit:",
    ),
    Mutant(
        "the leader counts what its disk does not have",
        "core.py",
        "matches[self.id] = self._durable_last",
        "matches[self.id] = self.log.last",
    ),
    Mutant(
        "an acknowledgement is sent before the entries are durable",
        "core.py",
        "self._send(reply, promises=success or self._is_recording_damage())",
        "self._send(reply)",
    ),
    Mutant(
        "the late acknowledgement of an overwritten entry counts",
        "core.py",
        "write.last = min(write.last, first - 1)",
        "write.last = min(write.last, self.log.last + len(self._writes))",
    ),
    Mutant(
        "the predecessor's term is not compared",
        "core.py",
        "if self.log.term_at(message.prev_index) != message.prev_term:",
        "if self.log.term_at(message.prev_index) is None:",
    ),
    Mutant(
        "a late append truncates what follows it",
        "core.py",
        "            if local_term == entry.term:\n                continue",
        "            if local_term == entry.term and position:\n                continue",
    ),
    Mutant(
        "a conflict is not removed",
        "core.py",
        "            if local_term is not None:\n                self._truncate(entry.index)",
        "            if local_term is not None:\n                continue",
    ),
    Mutant(
        "a follower commits what was not compared",
        "core.py",
        "self._commit_to(min(message.commit, last))",
        "self._commit_to(min(message.commit, self.log.last))",
    ),
    Mutant(
        "a heartbeat's commit index exceeds the follower's match",
        "core.py",
        "commit = min(self.commit, progress.match)",
        "commit = self.commit",
    ),
    Mutant(
        "a majority is half",
        "quorum.py",
        "return size // 2 + 1",
        "return max(1, size // 2)",
    ),
    Mutant(
        "a joint quorum is the union of its halves",
        "membership.py",
        "return (self.voters, self.outgoing) if self.outgoing else (self.voters,)",
        "return (self.voters | self.outgoing,)",
    ),
    Mutant(
        "learners are counted",
        "membership.py",
        "return (self.voters, self.outgoing) if self.outgoing else (self.voters,)",
        "return (self.voters | self.learners, self.outgoing or self.voters)",
    ),
    Mutant(
        "a configuration takes effect only with the next leader",
        "core.py",
        "        if self._configurations[-1][0] > self.membership_index:\n            self._adopt_membership()",
        "        if self.role is not LEADER:\n            self._adopt_membership()",
    ),
    Mutant(
        "an overwritten configuration stays active",
        "core.py",
        "            while self._configurations[-1][0] >= first:",
        "            while self._configurations[-1][0] > first:",
    ),
    Mutant(
        "C_new is appended before C_old,new is committed",
        "core.py",
        "if not started or self.commit < max(started, self.membership_index):",
        "if not started or self.commit < started:",
    ),
    Mutant(
        "a second change begins while one is under way",
        "core.py",
        "        if self.commit < max(self._term_start_index, self.membership_index):\n            # As with",
        "        if self.commit < self._term_start_index:\n            # As with",
    ),
    Mutant(
        "a removed leader keeps leading",
        "core.py",
        "        elif self.id not in membership.voters:\n            self._step_down_after_removal()",
        "        elif not membership.voters:\n            self._step_down_after_removal()",
    ),
    Mutant(
        "a removed replica that alone holds C_new stays silent",
        "core.py",
        "return undecided and self.id in self._configurations[-2][1].electors",
        "return False",
    ),
    Mutant(
        "a learner is promoted before it has caught up",
        "core.py",
        "if self._peers[peer].caught_up and not",
        "if not",
    ),
    Mutant(
        "a snapshot keeps the log's suffix without checking the term",
        "core.py",
        "keep_suffix = self.log.term_at(index) == term",
        "keep_suffix = self.log.term_at(index) is not None",
    ),
    Mutant(
        "a snapshot behind the commit index is restored",
        "core.py",
        "if index <= self.commit or self.role is LEADER:",
        "if index <= self._applied or self.role is LEADER:",
    ),
    Mutant(
        "a snapshot's membership is ignored",
        "core.py",
        "self._configurations = [(index, received.membership), *later]",
        "self._configurations = [(index, self.membership), *later]",
    ),
    Mutant(
        "a chunk is accepted out of order",
        "core.py",
        "            message.offset > incoming.received\n            or end > snapshot.size",
        "            end > snapshot.size",
    ),
    Mutant(
        "a chunk's checksum is not compared",
        "core.py",
        "or message.checksum != expected",
        "or message.checksum < 0",
    ),
    Mutant(
        "a chunk is acknowledged before it is durable",
        "core.py",
        "self._send(reply, promises=not refused)",
        "self._send(reply)",
    ),
    Mutant(
        "a lost chunk is never asked for again",
        "snapshot_transfer.py",
        "is_late and",
        "self.quiet_heartbeats < 0 and",
    ),
    Mutant(
        "a peer's acknowledgement of an earlier term counts",
        "core.py",
        "        if message.term < self.term:\n            self._answer",
        "        if message.term < self.term and not isinstance(message, AppendEntriesReply):\n            self._answer",
    ),
    Mutant(
        "a vote of an earlier term counts",
        "core.py",
        "        if message.term < self.term:\n            self._answer",
        "        if message.term < self.term and not isinstance(message, RequestVoteReply):\n            self._answer",
    ),
    Mutant(
        "a damaged replica votes",
        "core.py",
        "may_vote = may_vote and (self._repair is None or self._may_bootstrap_with(message))",
        "may_vote = bool(may_vote)",
        in_episodes=True,
    ),
    Mutant(
        "a damaged replica counts while it is repaired",
        "core.py",
        "repairing = self._repair is not None",
        "repairing = False",
        in_episodes=True,
    ),
    Mutant(
        "a leader counts replicas under repair",
        "core.py",
        "                if not progress.repairing\n            }\n            matches",
        "            }\n            matches",
        in_episodes=True,
    ),
    Mutant(
        "a damaged log is repaired by any entry",
        "repair.py",
        "return durable_term == term and (last_term < term or self.damage.last <= durable)",
        "return bool(last_term < term or self.damage.last <= durable)",
    ),
    Mutant(
        "a new cluster begins without all its initial members",
        "core.py",
        "bootstrapping = self.role is PRE_CANDIDATE and not self.log.last",
        "bootstrapping = False",
    ),
    Mutant(
        "a wiped replica votes for a candidate whose log it cannot judge",
        "core.py",
        "if not self._may_bootstrap or message.last_index:",
        "if not self._may_bootstrap:",
    ),
    Mutant(
        "a wiped replica counts with what was committed before its loss",
        "repair.py",
        "end is not None and end < min(commit, durable)",
        "end is not None and end <= min(commit, durable)",
        in_episodes=True,
    ),
    Mutant(
        "a wiped replica counts with an entry that is not committed",
        "repair.py",
        "end < min(commit, durable)",
        "end < durable",
        in_episodes=True,
    ),
    Mutant(
        "a wiped replica counts before the new entry is on its disk",
        "repair.py",
        "end < min(commit, durable)",
        "end < commit",
        in_episodes=True,
    ),
    Mutant(
        "a wiped replica mistakes what it has received so far for the leader's whole log",
        "repair.py",
        "if self.leader_end is None and not message.entries and not message.bulk:",
        "if self.leader_end is None:",
        in_episodes=True,
    ),
    Mutant(
        "a wiped replica mistakes the end of one leader's log for that of the next",
        "repair.py",
        "self.compared, self.leader_end = False, None",
        "self.compared = False",
        in_episodes=True,
    ),
    Mutant(
        "a wiped replica honors a pre-vote from before the wipe",
        "core.py",
        "return message.pre_vote or self._pre_votes_granted.get(message.source) == message.term",
        "return True",
    ),
    Mutant(
        "a late pre-vote bootstraps a cluster",
        "core.py",
        "(self.term if self.log.last else max(self.term, self._asked_term)) + 1",
        "self.term + 1",
    ),
    Mutant(
        "a member that has not voted may hold the only copy of a new cluster's entries",
        "core.py",
        "if message.entries and not message.commit and self._may_bootstrap:",
        "if False:",
    ),
    Mutant(
        "a wiped replica confirms reads",
        "core.py",
        "            confirmed = 0\n",
        "            pass\n",
        in_episodes=True,
    ),
    Mutant(
        "a wiped replica takes over",
        "core.py",
        "if is_from_leader and self._repair is None and self._may_campaign():",
        "if is_from_leader and self._may_campaign():",
    ),
    Mutant(
        "a bootstrapping replica acknowledges what no leader has compared",
        "core.py",
        "if self.leader_id and self.log.term_at(durable) == self.term:",
        "if self.leader_id:",
    ),
    Mutant(
        "a replica under repair is the transfer target",
        "core.py",
        "            if not self._peers[peer].repairing\n        ]\n",
        "        ]\n",
    ),
    Mutant(
        "a silent replica is the transfer target",
        "core.py",
        "            (self._is_responsive(peer), self._peers[peer].match, -peer)\n",
        "            (True, self._peers[peer].match, -peer)\n",
    ),
    Mutant(
        "a read is confirmed by an earlier round",
        "core.py",
        "_PendingRead(context, index, self._round + 1)",
        "_PendingRead(context, index, self._round)",
    ),
    Mutant(
        "a read sees only what is committed when it is asked",
        "core.py",
        "_PendingRead(context, index, self._round + 1)",
        "_PendingRead(context, self._applied, self._round + 1)",
    ),
    Mutant(
        "a deposed leader's reads are kept",
        "core.py",
        "        self._reads.clear()\n",
        "",
    ),
    Mutant(
        "the persisted commit index exceeds the durable log",
        "core.py",
        "commit = min(self.commit, self._durable_last)",
        "commit = self.commit",
    ),
    Mutant(
        "logic is given what the disk does not have",
        "core.py",
        "last = min(self.commit, self._durable_last)\n        if last <= self._applying",
        "last = self.commit\n        if last <= self._applying",
    ),
    Mutant(
        "a leader whose disk hangs keeps leading",
        "core.py",
        "            self.transfer(target)\n",
        "            pass\n",
    ),
    Mutant(
        "a leader without followers keeps leading",
        "core.py",
        "if not won(self._quorum, active | {self.id}):",
        "if not won(self._quorum, active | self.membership.voters):",
    ),
    Mutant(
        "a replica that hears its leader listens to candidates",
        "core.py",
        "case RequestVote(transfer=False) if self._has_live_leader():",
        "case RequestVote(transfer=False) if False:",
    ),
)


def mutate(mutant: Mutant | None, directory: Path) -> None:
    """Copy raft/ to `directory` as `leftfold.raft`, with the mutation."""
    shutil.copytree(
        RAFT, directory / "leftfold" / "raft", ignore=shutil.ignore_patterns("__pycache__")
    )
    if mutant is None:
        return
    path = directory / "leftfold" / "raft" / mutant.file
    source = path.read_text()
    assert source.count(mutant.old) == 1, (
        f"{mutant.what}: its line occurs {source.count(mutant.old)} times"
    )
    path.write_text(source.replace(mutant.old, mutant.new))


def quick_tests(directory: Path) -> str:
    """The name of the first test that fails; empty if none does."""
    options = ["-x", "-q", "--timeout=60", "-p", "no:xdist", "-p", "no:cacheprovider"]
    options += ["-m", "not long"]
    command = [sys.executable, "-m", "pytest", *options]
    run = _run([*command, *QUICK], directory)
    match = re.search(r"^(?:FAILED|ERROR) \S*?::(\w+)", run.stdout, re.MULTILINE)
    if run.returncode == 0:
        return ""
    return match.group(1) if match else "the tests fail to start"


def histories(directory: Path, seeds: int, *options: str) -> int:
    """The number, counted from 1, of the first random history that fails; 0 if none does."""
    command = [sys.executable, "-m", "simulated_raft.campaign", "--first", str(FIRST)]
    run = _run([*command, "--seeds", str(seeds), "--failures-max", "1", *options], directory)
    match = re.search(r"^seed (\d+)", run.stdout, re.MULTILINE)
    return int(match.group(1)) - FIRST + 1 if match else 0


def _run(command: list[str], directory: Path) -> subprocess.CompletedProcess[str]:
    environment = {
        **os.environ,
        "PYTHONPATH": f"{directory}:{SUPPORT}",
        "PYTHONDONTWRITEBYTECODE": "1",
        "HYPOTHESIS_STORAGE_DIRECTORY": str(directory / "hypothesis"),
    }
    return subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    )


def trial(mutant: Mutant | None, seeds: int) -> tuple[str, int, int]:
    """The results for one mutant: the quick test and the two histories that failed first."""
    with tempfile.TemporaryDirectory(prefix="leftfold-mutant-") as name:
        directory = Path(name)
        mutate(mutant, directory)
        imported = _run(
            [sys.executable, "-c", "import leftfold.raft as r; print(r.__file__)"], directory
        )
        assert imported.stdout.startswith(name), (
            f"another raft was imported: {imported.stdout}{imported.stderr}"
        )
        return (
            quick_tests(directory),
            histories(directory, seeds),
            histories(directory, seeds, "--episodes"),
        )


def main() -> int:
    parser = argparse.ArgumentParser(description="Mutants of raft/, and what catches them.")
    parser.add_argument("--seeds", type=int, default=SEEDS)
    parser.add_argument(
        "--only", default="", help="only mutants whose description contains this word"
    )
    parser.add_argument("--jobs", type=int, default=2)
    arguments = parser.parse_args()
    chosen = [None, *(mutant for mutant in MUTANTS if arguments.only in mutant.what)]
    survivors = 0
    print(
        f"| broken rule | first test that fails | first of {arguments.seeds} histories that fails | … of episodes |"
    )
    print("|---|---|---|---|")
    with concurrent.futures.ThreadPoolExecutor(arguments.jobs) as pool:
        for mutant, (test, failed, failed_in_episodes) in zip(
            chosen, pool.map(lambda each: trial(each, arguments.seeds), chosen), strict=True
        ):
            caught = bool(test or failed or failed_in_episodes)
            if mutant is not None and mutant.in_episodes:
                caught = bool(failed_in_episodes)
            survivors += caught is (mutant is None)
            what = mutant.what if mutant is not None else "(none: the unmodified copy)"
            row = what, test or "-", failed or "-", failed_in_episodes or "-"
            print(f"| {' | '.join(map(str, row))} |", flush=True)
    print(f"\n{len(chosen) - 1} mutants, {survivors or 'no'} unexpected results.")
    return bool(survivors)


if __name__ == "__main__":
    sys.exit(main())
