"""Describes the messages, writes and memberships of a simulated cluster in one line each, for
traces."""

from leftfold.raft import (
    AppendEntries,
    AppendEntriesReply,
    Entry,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Membership,
    Message,
    Persist,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)


def describe(message: Message) -> str:
    """A message as text."""
    match message:
        case RequestVote():
            kind = "pre-vote for me" if message.pre_vote else "vote for me"
            return (
                f"{kind} in term {message.term}? my log ends at "
                f"{message.last_index} of term {message.last_term}"
            )
        case RequestVoteReply():
            kind = "pre-vote" if message.pre_vote else "vote"
            return f"{kind} {'granted' if message.granted else 'refused'} (term {message.term})"
        case AppendEntries():
            return (
                f"{'bulk ' if message.bulk else ''}append {describe_entries(message.entries)} "
                f"after {message.prev_index} of term {message.prev_term}, "
                f"commit {message.commit} (term {message.term})"
            )
        case AppendEntriesReply():
            repairing = ", repairing" if message.repairing else ""
            if message.success:
                return f"matched up to {message.index}{repairing} (term {message.term})"
            return (
                f"cannot follow {message.index}, try {message.hint_index} of term "
                f"{message.hint_term}{repairing} (term {message.term})"
            )
        case Heartbeat():
            return (
                f"heartbeat, commit {message.commit}, round {message.round} (term {message.term})"
            )
        case HeartbeatReply():
            return f"heartbeat reply, round {message.round} (term {message.term})"
        case TimeoutNow():
            return f"campaign now (term {message.term})"
        case InstallSnapshot():
            name = f"snapshot {message.last_index} of term {message.last_term}"
            if not message.chunk:
                return f"progress of {name}? (term {message.term})"
            end = message.offset + len(message.chunk)
            detail = f"{name}: bytes {message.offset}…{end} of {message.size}"
            return f"{detail} (term {message.term})"
        case InstallSnapshotReply():
            detail = (
                "is installed"
                if message.done
                else "refused"
                if message.refused
                else f"up to byte {message.offset}"
            )
            return f"snapshot {message.last_index} {detail} (term {message.term})"


def describe_entries(entries: tuple[Entry, ...]) -> str:
    if not entries:
        return "nothing"
    first, last = entries[0].index, entries[-1].index
    return f"entry {first}" if first == last else f"entries {first}…{last}"


def describe_persist(persist: Persist) -> str:
    """A write as text."""
    parts = [f"#{persist.sequence}:"]
    for chunk in persist.chunks:
        end = chunk.offset + len(chunk.chunk)
        parts.append(f"snapshot {chunk.index} bytes {chunk.offset}…{end};")
    if persist.hard_state is not None:
        state = persist.hard_state
        parts.append(f"term {state.term}, vote {state.voted_for}, commit {state.commit};")
    if persist.truncate_from is not None:
        parts.append(f"remove from {persist.truncate_from};")
    if persist.restart is not None:
        rest = "keep the suffix" if persist.restart.keep_suffix else "discard the log"
        parts.append(f"continue after snapshot {persist.restart.index}, {rest};")
    if persist.entries:
        parts.append(f"{describe_entries(persist.entries)} of term {persist.entries[-1].term};")
    return " ".join(parts).removesuffix(";")


def describe_membership(membership: Membership) -> str:
    """Describe the voters, as `1 2 3` or, in a joint configuration, `1 2 4 and 1 2 3`, followed by
    any learners and joining replicas."""

    def ids(members: frozenset[int]) -> str:
        return " ".join(map(str, sorted(members)))

    text = f"voters {ids(membership.voters)}"
    text += f" and {ids(membership.outgoing)}" if membership.outgoing else ""
    text += f", learners {ids(membership.learners)}" if membership.learners else ""
    return text + (f", joining {ids(membership.joining)}" if membership.joining else "")
