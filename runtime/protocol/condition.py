"""The message by which replicas compare their clocks and disks.

    links    Condition    each → each    the source's clock and disk; a request or its reply

A request carries the sender's monotonic clock, and the reply echoes it. The sender thus knows the
round-trip time, which bounds how precisely the clocks can be compared. First-release replicas close
a connection that carries this message, so it is sent only to replicas that report a cluster version
(build_offer.py).
"""

from attrs import frozen


@frozen
class Condition:
    """A replica's report on its clock and disk."""

    source: int
    target: int
    term: int
    asked_ns: int
    """The requester's monotonic clock at the time of the request."""
    wall_ns: int
    """The source's wall clock."""
    sync_ns: int
    """The source's mean sync latency in the last second that had any syncs; 0 if it has never
    synced."""
    full: bool = False
    """Whether the source's disk has no room for commands."""
    answers: bool = False
    """Whether this is the reply to a request."""
