"""The message by which a replica tells the others how well it would do as the leader.

links    Candidacy    each → each    with each reply to a Condition, and before a transfer

The line above gives the message's channel, its name, who sends it to whom, and when. *Links* are
the connections between replicas, and a Condition (condition.py) is their periodic report on clocks
and disks.
"""

from attrs import frozen


@frozen
class Candidacy:
    """What a leader needs to know to choose its successor (runtime/consensus/leadership/leader_placement.py)."""

    source: int
    target: int
    term: int
    priority: int
    quorum_round_trip_ns: int
    is_willing: bool
    """Whether the source is ready, reaches a quorum, and has not just failed to keep the lead."""
    hands_over: bool = False
    """Whether the source is transferring leadership to the target."""
    by_operator: bool = False
    """Whether an operator has asked the source to hand over to the target. The source repeats this
    until it is restarted."""
