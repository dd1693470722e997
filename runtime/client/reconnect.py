"""Where a client connects next, and after what backoff. No I/O; both clients use it.

Every known address is tried in turn until one serves. A pause follows each full round. It grows by
half each time, up to a limit, with jitter in its upper half, so that clients do not all reconnect at
once.

A replica that is not the leader may name the leader's address. The client goes there at once, but
that counts as an attempt, so a cycle of hints is as slow as any other failure. An address that
timed out is avoided for a while, even if a replica names it. One that belongs to another
cluster, or speaks another version, is never tried again.

The clients own the sockets, and pass the time to each call.
"""

import random
from collections.abc import Iterable

from attrs import define, field

from ..errors import OperatorError
from ..replica.host_address import address_text, parse_address

Address = tuple[str, int]

PAUSE_S = (0.004, 0.2)
"""The first and the longest pause after a round of attempts."""

PAUSE_GROWTH = 1.5
COLD_S = (1.0, 8.0)
"""How long an address that timed out is avoided: the first time, and at most."""

ADDRESSES_MAX = 64


def parse(addresses: "str | Iterable[str | Address]") -> tuple[Address, ...]:
    """`"127.0.0.1:7700,127.0.0.2:7700"`, or a list of such addresses or of (host, port)."""
    listed = addresses.split(",") if isinstance(addresses, str) else list(addresses)
    parsed = tuple(dict.fromkeys(parse_address(address) for address in listed))
    if not parsed or len(parsed) > ADDRESSES_MAX:
        raise OperatorError(f"A client needs 1 to {ADDRESSES_MAX} addresses, as host:port.")
    return parsed


@define
class _Cold:
    """For an address that timed out: until when to avoid it, and for how long next time."""

    until_s: float
    next_s: float


@define(eq=False)
class Addresses:
    """The addresses of one cluster."""

    known: list[Address]
    rng: random.Random = field(factory=random.Random)
    reasons: dict[Address, str] = field(factory=dict[Address, str], init=False)
    """Each address's last failure, for error messages."""
    current: Address | None = field(default=None, init=False)
    _at: int = field(default=0, init=False)
    _hinted: Address | None = field(default=None, init=False)
    _attempts: int = field(default=0, init=False)
    _pause_s: float = field(default=PAUSE_S[0], init=False)
    _cold: dict[Address, _Cold] = field(factory=dict[Address, _Cold], init=False)
    _banned: set[Address] = field(factory=set[Address], init=False)

    @property
    def several(self) -> bool:
        """Whether there is another address to try."""
        return len(self.known) > 1

    @property
    def none_left(self) -> bool:
        """Every address was banned."""
        return not self.known

    def next(self, now_s: float) -> tuple[Address, float]:
        """The address to try now, and how long to pause first."""
        assert self.known, "no address is left to try"
        pause_s = 0.0
        if self._attempts and self._attempts % len(self.known) == 0:
            pause_s = self.pause_s()
        self._attempts += 1
        hinted, self._hinted = self._hinted, None
        if hinted is not None and not self._is_cold(hinted, now_s):
            self.current = hinted
        else:
            self.current = self._next_available(now_s)
        return self.current, pause_s

    def pause_s(self) -> float:
        """The next backoff, also for a client that retries on the same connection."""
        pause_s, self._pause_s = (
            self._pause_s,
            min(self._pause_s * PAUSE_GROWTH, PAUSE_S[1]),
        )
        return pause_s * self.rng.uniform(0.5, 1.0)

    def served(self) -> None:
        """The current address has accepted or answered a request: forget earlier failures."""
        address = self.current
        assert address is not None
        self._attempts, self._pause_s = 0, PAUSE_S[0]
        self._cold.pop(address, None)
        self.reasons.pop(address, None)
        if address not in self.known and len(self.known) < ADDRESSES_MAX:
            self.known.append(address)
        if address in self.known:
            self._at = self.known.index(address)

    def failed(self, reason: str, now_s: float, *, timed_out: bool = False) -> None:
        """The current address cannot be reached, or hung up, or fell silent."""
        address = self.current
        assert address is not None
        if address in self.known or self._attempts:
            self.reasons[address] = reason
        if timed_out:
            wait_s = self._cold[address].next_s if address in self._cold else COLD_S[0]
            self._cold[address] = _Cold(now_s + wait_s, min(2 * wait_s, COLD_S[1]))
        self._trim()
        self._advance(address)

    def redirected(self, hint: str) -> None:
        """The current address is not the leader; the hint may say who is."""
        address = self.current
        assert address is not None
        self.reasons[address] = f"not the leader{'; it names ' + hint if hint else ''}"
        self._advance(address)
        try:
            hinted = parse_address(hint) if hint else None
        except OperatorError:
            hinted = None
        if hinted is not None and hinted != address and hinted not in self._banned:
            self._hinted = hinted

    def ban(self, reason: str) -> None:
        """The current address can never serve: another cluster, another version."""
        address = self.current
        assert address is not None
        self.reasons[address] = reason
        if len(self._banned) < ADDRESSES_MAX:
            self._banned.add(address)
        if address in self.known:
            self.known.remove(address)
        self._at = 0

    def report(self) -> str:
        """Each address's last failure, as part of an error message."""
        addresses = [
            *self.known,
            *(address for address in self.reasons if address not in self.known),
        ]
        return "; ".join(
            f"{address_text(address)}{': ' + self.reasons[address] if address in self.reasons else ''}"
            for address in addresses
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
        if address in self.known:
            self._at = (self.known.index(address) + 1) % len(self.known)

    def _is_cold(self, address: Address, now_s: float) -> bool:
        cold = self._cold.get(address)
        return cold is not None and now_s < cold.until_s

    def _trim(self) -> None:
        """Hints may name any number of addresses; the tables about them are bounded (I10)."""
        for table in (self.reasons, self._cold):
            while len(table) > 2 * ADDRESSES_MAX:
                del table[next(iter(table))]
