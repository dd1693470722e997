"""The message by which a replica that has started learns how far it must catch up.

A follower sends a `ReadIndex` to the leader as a request, and the leader sends one back as the
reply. Both travel on the *links*, the connections between replicas.
runtime/consensus/leader_commit.py sends and answers them.
"""

from attrs import frozen


@frozen
class ReadIndex:
    """Asks for an index that covers everything committed so far (§6.4 of Ongaro's Raft thesis), or
    reports it."""

    source: int
    target: int
    term: int
    token: int
    """A number that is random for each start of the follower, so that the follower ignores a reply
    that was meant for an earlier start."""
    index: int = 0
    """The index in a reply; 0 in a request."""
