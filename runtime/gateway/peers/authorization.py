"""Decides whether a replica that has sent HELLO may be linked with.

A *link* is the connection to another replica. HELLO is the greeting that each side sends first
(handshake.py).

`handshake.object_to` must have no objection, the certificate must be for the replica's address, and
no other replica with its id may be alive elsewhere.

Each start of a gateway chooses a random `instance` and sends it in HELLO. A new instance displaces
the one before, as after a restart. If a displaced instance sends HELLO again, two replicas run
under the same id, and it is refused.
"""

import ipaddress
from collections.abc import Collection, Mapping

from attrs import define, field

from ...replica.host_address import host_of, is_numeric
from .connection import Link, State
from .handshake import Hello, object_to

STRANGERS_MAX = 8
"""The most replicas that may be linked although they are not in this replica's list of members."""
INSTANCES_KEPT = 16
RETURNS_REPORTED = 3
"""A displaced instance is reported once it has sent this many HELLOs.

Fewer than that may just have been left unread in a socket when its gateway exited.
"""


@define(eq=False)
class Authorization:
    """Remembers the instances of each replica."""

    _instances: dict[int, int] = field(factory=dict[int, int], init=False)
    """The current instance of each replica id."""
    _displaced: dict[int, dict[int, int]] = field(factory=dict[int, dict[int, int]], init=False)
    """For each replica id, the instances that were displaced, and how many HELLOs each has sent
    since."""

    def objection(
        self,
        own: Hello,
        link: Link,
        hello: Hello,
        members: Mapping[int, str],
        linked: Link | None,
        *,
        alive_since_ns: int,
        last_id: int,
        any_build: bool,
    ) -> str | None:
        """Return the reason to reject the replica, or None.

        `linked` is the message link with a replica of this id, which is alive if something has
        arrived on it since `alive_since_ns`.
        """
        expected = link.peer if link.dialled else None
        objection = object_to(own, hello, expected, members, last_id, any_build=any_build)
        if objection is not None:
            return objection
        if linked is not None and linked.hello is not None and linked.state is State.OPEN:
            other = linked.hello.address
            is_alive = linked.last_received_ns >= alive_since_ns
            if is_alive and other != hello.address:
                return (
                    f"Two replicas have the id {hello.source}: one at {other} and one at "
                    f"{hello.address}. Stop one of them, and let it join under a new id with an "
                    "empty directory."
                )
        names = None if link.tls is None else link.tls.engine.names()
        if names is not None and not is_named(host_of(hello.address), names):
            return (
                f"The certificate of replica {hello.source} is not for {host_of(hello.address)}: "
                "give it one that names its address."
            )
        if link.dialled and hello.link != link.kind:
            return (
                f"Replica {hello.source} at {hello.address} answered as if this were a different "
                "kind of link."
            )
        return self._objection_to_instance(hello)

    def _objection_to_instance(self, hello: Hello) -> str | None:
        """Record the instance of a HELLO, and return the reason to reject it if it was displaced
        earlier."""
        current = self._instances.get(hello.source)
        displaced = self._displaced.setdefault(hello.source, {})
        if hello.instance in displaced:
            displaced[hello.instance] += 1
            return (
                f"Two replicas at {hello.address} have the id {hello.source} and keep displacing each other: stop one of them, and let "
                "it join under a new id with an empty directory."
            )
        if current is not None and current != hello.instance:
            displaced[current] = 0
            if len(displaced) > INSTANCES_KEPT:
                del displaced[next(iter(displaced))]
        self._instances[hello.source] = hello.instance
        return None

    def is_quiet(self, hello: Hello) -> bool:
        """Return whether this HELLO may have been left in a socket by a gateway that has exited."""
        returns = self._displaced.get(hello.source, {}).get(hello.instance, RETURNS_REPORTED)
        return returns < RETURNS_REPORTED


def has_right_of_way(dialled: Link, own: Hello, caller: Hello) -> bool:
    """Return whether this replica keeps the link that it dials to the caller, and drops the
    caller's.

    When two dials cross, the one from the higher id wins, provided that it has connected.
    """
    if not dialled.dialled or caller.source > own.source:
        return False
    # An open link to an earlier instance is dead, since the caller has restarted.
    is_same_instance = dialled.hello is not None and dialled.hello.instance == caller.instance
    return dialled.state is State.GREETING or (dialled.state is State.OPEN and is_same_instance)


def is_named(host: str, names: Collection[str]) -> bool:
    """Return whether a certificate with these names matches this host, exactly or by wildcard."""
    if is_numeric(host):
        return str(ipaddress.ip_address(host)) in names
    host = host.lower().removesuffix(".")
    lowered = {name.lower() for name in names}
    return host in lowered or f"*.{host.partition('.')[2]}" in lowered
