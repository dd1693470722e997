"""Where a client connects next, and after what backoff. No I/O; both clients use it.

Every known address is tried in turn until one serves. A pause follows each full round. It grows by
half each time, up to a limit, with jitter in its upper half, so that clients do not all reconnect at
once.

A replica that is not the leader may name the leader's address. The client goes there at once, but
that counts as an attempt, so a cycle of hints is as slow as any other failure. An address that
timed out is avoided for a while, even if a replica names it. An address that belongs to another
cluster, or speaks another version, is never tried again.

When the leader's connection closes, the others campaign in the order of their ids. So the client
goes to the first of them, its expected *successor*, and waits there. That way it connects and makes
its TLS handshake only once, while the election is still going on.

Each replica sends its clients a *roster* with the members' addresses. Those may be unreachable from
here, as behind NAT. So they are only *spare*, and join the known addresses once a trial connection
(a *scout*, in lookout.py) has been greeted there. The address of a member that has left becomes
spare if the client was given it, and is otherwise forgotten.

A member whose address has failed may have moved, so the address that it advertises becomes spare
too.

So these are the kinds of address:

    given        configured by the user
    advertised   listed in a roster
    known        tried in turn; at first these are the given ones
    spare        given or advertised, but not known; scouts find out whether it works
    cold         avoided for a while, since it has timed out
    banned       never tried again

A client calls `next` for an address, and later reports what happened there: `served`, `failed`,
`redirected` or `ban`. The clients own the sockets, and pass the time to each call.
"""

import random
from collections.abc import Iterable
from contextlib import suppress
from copy import copy
from typing import Any

from attrs import define, field, fields

from ...errors import OperatorError
from ...protocol.client_frames import ANY_CLUSTER, Roster, Welcome
from ...replica.host_address import address_text, parse_address
from ..transport.greeting import Trust

Address = tuple[str, int]

PAUSE_S = (0.004, 0.2)
"""The first and the longest pause after a round of attempts."""

PAUSE_GROWTH = 1.5
COLD_S = (1.0, 8.0)
"""The shortest and the longest time for which an address that timed out is avoided. The shortest
applies after its first timeout, and while all addresses fail."""

ADDRESSES_MAX = 64


def parse(addresses: str | Iterable[str | Address]) -> tuple[Address, ...]:
    """Parse `"127.0.0.1:7700,127.0.0.2:7700"`, or a list of such addresses or of (host, port)
    pairs."""
    listed = addresses.split(",") if isinstance(addresses, str) else list(addresses)
    parsed = tuple(dict.fromkeys(parse_address(address) for address in listed))
    if not parsed or len(parsed) > ADDRESSES_MAX:
        raise OperatorError(f"A client needs 1 to {ADDRESSES_MAX} addresses, as host:port.")
    return parsed


@define
class _Cold:
    """How long to avoid an address that has timed out, now and after its next timeout."""

    until_s: float
    next_s: float


@define(eq=False)
class Addresses:
    """The addresses of one cluster."""

    known: list[Address]
    """The addresses that are tried in turn."""
    rng: random.Random = field(factory=random.Random)
    trust: Trust = field(factory=Trust, kw_only=True)
    reasons: dict[Address, str] = field(factory=dict[Address, str], init=False)
    """Each address's last failure, for error messages."""
    current: Address | None = field(default=None, init=False)
    """The address that `next` returned last."""
    _at: int = field(default=0, init=False)
    """The index in `known` at which the search for the next address begins."""
    _hinted: Address | None = field(default=None, init=False)
    """The address to try next, out of turn, because it probably leads to the leader."""
    _successor: Address | None = field(default=None, init=False)
    """The address of the expected successor, until the client is served or moves on."""
    _attempts: int = field(default=0, init=False)
    """The number of attempts since a replica last served. A full round has one for each known
    address."""
    _pause_s: float = field(default=PAUSE_S[0], init=False)
    _cold: dict[Address, _Cold] = field(factory=dict[Address, _Cold], init=False)
    """The addresses that are avoided for now, because they have timed out."""
    _banned: set[Address] = field(factory=set[Address], init=False)
    given: tuple[Address, ...] = field(init=False)
    """The addresses that the user has configured."""
    cluster_id: bytes = field(default=ANY_CLUSTER, init=False)
    """The cluster to which the learned addresses belong."""
    _advertised: dict[int, Address] = field(factory=dict[int, Address], init=False)
    """Each member's address, according to the rosters."""
    _reached: dict[Address, int] = field(factory=dict[Address, int], init=False)
    """For each address, the id of the replica that last answered there, or else advertises it."""
    _failed: set[Address] = field(factory=set[Address], init=False)
    """The known addresses that have failed since a replica last greeted there."""
    _is_last_round: bool = field(default=False, init=False)
    """Whether all given addresses were just banned. The others then get one try each."""

    def __attrs_post_init__(self) -> None:
        self.given = tuple(self.known)

    def copy(self) -> Addresses:
        """Return a copy of what is known so far, for a client that runs beside this one."""
        other = copy(self)
        for each in fields(Addresses):
            setattr(other, each.name, copy(getattr(self, each.name)))
        return other

    @property
    def spare(self) -> list[Address]:
        """The addresses that may lead to a member that no working address leads to."""
        working = [address for address in self.known if address not in self._failed]
        reachable_ids = {self._reached.get(address) for address in working}
        learned = (address for id, address in self._advertised.items() if id not in reachable_ids)
        excluded = {*self.known, *self._banned}
        candidates = dict.fromkeys((*learned, *self.given))
        return [address for address in candidates if address not in excluded]

    @property
    def several(self) -> bool:
        """Whether there is another address to try."""
        return len(self.known) > 1

    @property
    def is_at_successor(self) -> bool:
        """Whether the current replica is expected to replace a lost leader, and has not served yet."""
        return self._successor is not None and self.current == self._successor

    def expect_successor(self, id: int) -> None:
        """Try this member next, if it can be reached, because the leader's connection has
        closed."""
        if (address := self.address_of(id)) in self.known:
            self._hinted = self._successor = address

    @property
    def none_left(self) -> bool:
        """Whether every address has been banned."""
        return not self.known

    def next(self, now_s: float) -> tuple[Address, float]:
        """Return the address to try now, and how long to pause first."""
        assert self.known, "no address is left to try"
        pause_s = 0.0
        has_finished_round = self._attempts > 0 and self._attempts % len(self.known) == 0
        if has_finished_round:
            pause_s = self.pause_s()
        self._attempts += 1
        hinted, self._hinted = self._hinted, None
        if hinted is not None and not self._is_cold(hinted, now_s):
            self.current = hinted
        else:
            self.current = self._next_available(now_s)
        return self.current, pause_s

    def pause_s(self) -> float:
        """Return the next backoff, and lengthen the one after it. A client that retries on the same
        connection uses it too."""
        pause_s = self._pause_s
        self._pause_s = min(pause_s * PAUSE_GROWTH, PAUSE_S[1])
        return pause_s * self.rng.uniform(0.5, 1.0)

    def served(self) -> None:
        """Forget earlier failures, because the current address has accepted or answered a
        request."""
        address = self.current
        assert address is not None
        self._attempts, self._pause_s, self._is_last_round = 0, PAUSE_S[0], False
        self._successor = None
        self.confirm(address)
        if address in self.known:
            self._at = self.known.index(address)

    def confirm(self, address: Address) -> None:
        """Record that a replica of this cluster answers at this address."""
        self._cold.pop(address, None)
        self.reasons.pop(address, None)
        if address not in self.known:
            self._forget_former_addresses(self._reached.get(address))
            if len(self.known) < ADDRESSES_MAX:
                self.known.append(address)

    def _forget_former_addresses(self, id: int | None) -> None:
        """Forget the failed addresses of a member that has moved. An address that the user gave
        stays, since it may be a proxy's."""
        failed_learned = self._failed - {*self.given}
        former = {address for address in failed_learned if self._reached.get(address) == id}
        self.known = [address for address in self.known if address not in former]

    def greeted(self, address: Address, welcome: Welcome) -> None:
        """Record which replica is at this address.

        If it belongs to another cluster, everything that was learned from the earlier cluster is
        forgotten. Only the web server accepts another cluster, and only at an address that the user
        gave.
        """
        if self.cluster_id not in (ANY_CLUSTER, welcome.cluster_id):
            self.known = [*self.given]
            for table in (self._advertised, self._reached, self._banned):
                table.clear()
        self.cluster_id, self._reached[address] = welcome.cluster_id, welcome.replica_id
        self._failed.discard(address)
        self._trim()

    def learn(self, roster: Roster, *, is_from_leader: bool) -> None:
        """Take the members' addresses from a roster. Only the leader's roster removes any, since
        another replica's may be out of date."""
        for id, text in roster.members.items():
            with suppress(OperatorError):
                address = self._advertised[id] = parse_address(text)
                if address in self.known:
                    self._reached.setdefault(address, id)
        if is_from_leader and self.current is not None:
            self.confirm(self.current)
            for id in self._advertised.keys() - roster.members.keys():
                del self._advertised[id]
            for address, id in self._reached.items():
                if id not in roster.members and address in self.known and address != self.current:
                    self.known.remove(address)
        self._trim()

    def address_of(self, id: int) -> Address | None:
        """Return where this member has answered, or else the address that it advertises."""
        answered = [address for address in self.known if self._reached.get(address) == id]
        working = [address for address in answered if address not in self._failed]
        if working:
            return working[0]
        if answered:
            return answered[0]
        return self._advertised.get(id)

    def failed(self, reason: str, now_s: float, *, timed_out: bool = False) -> None:
        """Record that the current address cannot be reached, has hung up, or has fallen silent."""
        address = self.current
        assert address is not None
        # Without attempts, this address has served. If it is no longer known either, its member has
        # left the cluster, and the end of its connection is not worth reporting.
        if address in self.known or self._attempts:
            self.reasons[address] = reason
        self._failed.add(address)
        if timed_out:
            self._avoid(address, now_s)
        self._trim()
        self._advance(address)
        if self._is_last_round and address in self.known:
            self.known.remove(address)

    def _avoid(self, address: Address, now_s: float) -> None:
        """Avoid an address for a while, after it has timed out.

        While no address works, the wait stays short: the address may be the leader's as soon as the
        cluster is back.
        """
        is_outage = self._failed.issuperset(self.known)
        cold = self._cold.get(address)
        wait_s = COLD_S[0] if cold is None or is_outage else cold.next_s
        self._cold[address] = _Cold(now_s + wait_s, min(2 * wait_s, COLD_S[1]))

    def redirected(self, hint: str) -> None:
        """Record that the current address is not the leader's. `hint` is the leader's address, if
        known."""
        address = self.current
        assert address is not None
        self.reasons[address] = f"not the leader{'; it names ' + hint if hint else ''}"
        self._advance(address)
        try:
            hinted = parse_address(hint) if hint else None
        except OperatorError:
            hinted = None
        if hinted is not None and hinted not in self.known:
            hinted = self._way_to(hinted)
        if hinted is not None and hinted != address and hinted not in self._banned:
            self._hinted = hinted

    def _way_to(self, hinted: Address) -> Address | None:
        """Return the address at which to try the hinted member. Behind NAT, it may be reachable
        only at one of the known addresses."""
        id = next((id for id, address in self._advertised.items() if address == hinted), None)
        if id is None:
            return hinted
        if (address := self.address_of(id)) in self.known:
            return address
        # The member has not answered at any known address. It may be behind one that has not been
        # tried yet.
        tried = {*self._reached, *self.reasons}
        return next((address for address in self.known if address not in tried), hinted)

    def ban(self, reason: str) -> None:
        """Never try the current address again, because it has another cluster or another
        version."""
        address = self.current
        assert address is not None
        self.reasons[address] = reason
        if len(self._banned) < ADDRESSES_MAX:
            self._banned.add(address)
        if address in self.known:
            self.known.remove(address)
        self._at = 0
        # If that was the last of the user's addresses, the cluster may still be at a spare one.
        if address in self.given and self._banned >= {*self.given}:
            self.known += self.spare
            self._is_last_round = True

    def report(self) -> str:
        """Describe each address's last failure, as part of an error message."""
        # Iterate over a copy, since another thread may change the reasons.
        reasons = dict.fromkeys(self.known, "") | self.reasons
        return "; ".join(
            address_text(address) + (f": {reason}" if reason else "")
            for address, reason in reasons.items()
        )

    def _next_available(self, now_s: float) -> Address:
        """The next address that is not being avoided, or else the one that is available soonest."""
        order = [
            self.known[(self._at + offset) % len(self.known)] for offset in range(len(self.known))
        ]
        for address in order:
            if not self._is_cold(address, now_s):
                return address
        return min(order, key=lambda address: self._cold[address].until_s)

    def _advance(self, address: Address) -> None:
        """Move on to the address after this one."""
        self._successor = None
        if address in self.known:
            self._at = (self.known.index(address) + 1) % len(self.known)

    def _is_cold(self, address: Address, now_s: float) -> bool:
        cold = self._cold.get(address)
        return cold is not None and now_s < cold.until_s

    def _trim(self) -> None:
        """Limit the size of the tables about addresses, since hints may name any number of them."""
        self._failed.intersection_update(self.known)
        tables: list[dict[Any, Any]] = [self.reasons, self._cold, self._advertised, self._reached]
        for table in tables:
            while len(table) > 2 * ADDRESSES_MAX:
                del table[next(iter(table))]
