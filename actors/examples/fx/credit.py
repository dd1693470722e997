"""The credit between two members. No deal takes them above their limit, or further above it."""

from decimal import Decimal

from leftfold import Actor, Rejected, command, invariant

from .messages import Side
from .terms import PAIRS, ZERO, Order

FIRST_LIMIT, LIMIT_MAX = Decimal(25_000_000), 10**15


class Credit(Actor[tuple[str, str]]):
    """The limit between two members, in dollars. Their net position in each pair counts against it."""

    limit: Decimal = FIRST_LIMIT
    positions: dict[str, Decimal] = {}  # What the first member has bought from the second.
    reserved: Decimal = ZERO  # For orders in last look.
    tolerated: Decimal = ZERO  # The least use since the limit was set.

    @command
    def set_limit(self, limit: Decimal) -> None:
        """Below what is in use, it allows only deals that lower a position."""
        if self.key[0] >= self.key[1]:
            raise Rejected("name two members, in alphabetical order")
        if not (limit.is_finite() and 0 <= limit <= LIMIT_MAX):
            raise Rejected(f"a limit is from 0 to {LIMIT_MAX:,}")
        self.limit, self.tolerated = limit, self.used()

    @invariant
    def is_within_its_limit(self) -> bool:
        return self.used() <= max(self.limit, self.tolerated) and self.reserved >= 0

    def used(self) -> Decimal:
        amounts = (abs(net) * PAIRS[symbol].dollars for symbol, net in self.positions.items())
        return sum(amounts, self.reserved)

    def room(self, order: Order) -> Decimal:
        """How much of this order the two may trade. They can always close their position."""
        closing, dollars = self._closing(order), PAIRS[order.request.symbol].dollars
        free_once_closed = self.limit - self.used() + closing * dollars
        return closing + max(free_once_closed, ZERO) // dollars

    def reserve(self, order: Order) -> Decimal:
        """Set aside the dollars that this order would add, and return them."""
        if self.room(order) < order.left:
            raise Rejected("not enough credit")
        added = max(order.left - 2 * self._closing(order), ZERO)
        dollars = added * PAIRS[order.request.symbol].dollars
        self.reserved += dollars
        return dollars

    def add(self, order: Order, quantity: Decimal) -> None:
        net = self.positions.get(order.request.symbol, ZERO)
        self.positions[order.request.symbol] = net + quantity * self._direction(order)
        self.tolerated = min(self.tolerated, self.used())

    def _closing(self, order: Order) -> Decimal:
        """The quantity of this order that would bring their position to zero."""
        return max(-self.positions.get(order.request.symbol, ZERO) * self._direction(order), ZERO)

    def _direction(self, order: Order) -> int:
        return 1 if (order.member == self.key[0]) == (order.request.side is Side.BUY) else -1


def credit_between(one: str, other: str) -> Credit:
    return Credit.at((min(one, other), max(one, other)))
