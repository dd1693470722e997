"""Receipts: the replies to commands that came with an idempotency key.

A receipt is kept for an hour of the *session clock*, which stops while the cluster cannot serve. It
costs its caller one unit of a quota, and one more for every UNIT_BYTES of its reply. When the
cluster's units run low, the quota of every caller shrinks, so that a few callers cannot use up the
keys of all others. *Guests*, who are not logged in, can take any number of names. So together they
get only half of the units, and their quota shrinks when that half runs low.
"""

from collections import OrderedDict
from itertools import takewhile

from attrs import Factory, define, evolve, setters

from ..limits import SECOND_NS
from ..protocol.slot_layout import Status

RETENTION_NS = 3_600 * SECOND_NS
UNIT_BYTES = 256
UNITS_MAX = 400_000
UNITS_LOW = 300_000
"""Above this total a caller may hold no more than QUOTA_WHEN_LOW."""
QUOTA_WHEN_LOW = 100
EXPIRED_PER_STEP_MAX = 1_000
"""The most receipts that expire in one entry. A receipt may therefore outlive its hour."""
NOBODY = "\0"
"""The caller of a receipt whose reply was erased."""
GUEST = "\0guest "
"""How the name of a guest begins."""


# It is not frozen, since a frozen class takes three times as long to construct.
@define(unsafe_hash=True, on_setattr=setters.NO_OP)
class Receipt:
    """The reply to a command."""

    key: bytes
    fingerprint: bytes
    """A hash of the command, which shows whether its key is being reused for another one."""
    caller: str
    expires_ns: int
    status: int
    message_id: int
    version: int
    body: bytes

    @property
    def units(self) -> int:
        """The receipt's cost in quota units."""
        return 1 + len(self.body) // UNIT_BYTES


@define
class Receipts:
    """All receipts, oldest first."""

    by_key: OrderedDict[bytes, Receipt] = Factory(OrderedDict[bytes, Receipt])
    _units: dict[str, int] = Factory(dict[str, int])
    """The units that each caller holds."""
    _total: int = 0
    _guests_total: int = 0

    def has_room(self, caller: str, quota: int) -> bool:
        """Whether the caller may use another key."""
        used = self._total
        if caller.startswith(GUEST):
            # Guests share half of the units, so theirs count twice against the limits.
            used = max(used, 2 * self._guests_total)
        if used >= UNITS_LOW:
            quota = min(quota, QUOTA_WHEN_LOW)
        return used < UNITS_MAX and self._units.get(caller, 0) < quota

    def add(self, receipt: Receipt) -> None:
        """Keep the newest receipt, or replace one in its place."""
        self.by_key[receipt.key] = receipt
        self._charge(receipt.caller, receipt.units)

    @property
    def next_expiry_ns(self) -> int:
        """When the oldest receipt expires, on the session clock. There must be one."""
        return next(iter(self.by_key.values())).expires_ns

    def expire(self, clock_ns: int) -> None:
        """Remove expired receipts."""
        for _ in range(EXPIRED_PER_STEP_MAX):
            oldest = next(iter(self.by_key.values()), None)
            if oldest is None or oldest.expires_ns > clock_ns:
                return
            del self.by_key[oldest.key]
            self._charge(oldest.caller, -oldest.units)

    def erase_replies(self, clock_ns: int, text: bytes) -> None:
        """Erase the caller and the reply of the receipts made up to this time, as
        `Sessions.erase_replies` does. The keys and the fingerprints stay, so that a retry does not
        run again."""
        last_ns = clock_ns + RETENTION_NS  # When a receipt from `clock_ns` expires.
        receipts = self.by_key.values()
        for receipt in [*takewhile(lambda receipt: receipt.expires_ns <= last_ns, receipts)]:
            if receipt.caller != NOBODY:
                self.erase_reply(receipt, text)

    def erase_reply(self, receipt: Receipt, text: bytes) -> None:
        """Replace the reply of one receipt with this explanation. The status OK, which is 0,
        becomes ANSWER_FORGOTTEN. A FAILED reply holds no data, and keeps its body."""
        self._charge(receipt.caller, -receipt.units)
        status = int(receipt.status or Status.ANSWER_FORGOTTEN)
        body = receipt.body if status == Status.FAILED else text
        self.add(evolve(receipt, caller=NOBODY, status=status, message_id=0, version=0, body=body))

    def _charge(self, caller: str, units: int) -> None:
        self._total += units
        if caller.startswith(GUEST):
            self._guests_total += units
        if held := self._units.get(caller, 0) + units:
            self._units[caller] = held
        else:
            del self._units[caller]
