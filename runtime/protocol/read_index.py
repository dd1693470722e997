"""The message by which a replica that has started learns how far it must catch up.

links    ReadIndex    follower → leader, and back    a request or its reply
"""

from attrs import frozen


@frozen
class ReadIndex:
    """Asks for an index that covers everything committed so far (thesis §6.4), or reports it."""

    source: int
    target: int
    term: int
    token: int
    """A number that is random for each start of the follower, so that the follower ignores a reply
    that was meant for an earlier start."""
    index: int = 0
    """The index in a reply; 0 in a request."""
