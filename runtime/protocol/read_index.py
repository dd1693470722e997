"""The message by which a replica that has started learns how far it must catch up.

    links    ReadIndex    follower → leader, and back    a request or its reply

Replicas of older releases close a connection that carries this message, so it is sent only to those
that support cluster version FIRST_VERSION.
"""

from attrs import frozen

FIRST_VERSION = 8


@frozen
class ReadIndex:
    """Asks for an index that covers everything committed so far (thesis §6.4), or reports it."""

    source: int
    target: int
    term: int
    token: int
    """Random for each start of the follower, so that it ignores a reply to an earlier one."""
    index: int = 0
    """0 in a request."""
