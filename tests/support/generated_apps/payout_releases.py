"""The releases of a marketplace that pays its sellers, as plain data and as sources.

Every payment belongs to a numbered order, and its arguments are stored on the way: in a timer, a job, an
effect, or a parked or dropped item. The method that finally runs writes down what it took them to mean.
Some releases would change that meaning, so leftfold must refuse them or the calls that they would misread.
"""

from attrs import evolve, frozen

KINDS = ("SALE", "REFUND", "BONUS")
REGIONS = ("north", "south")
NAMED_EVERY = 3
"""The transfers of an order have named keys if its number is a multiple of this."""
OBSTACLES = ("reject pay", "fail pay", "reject result", "fail result", "reject timer", "fail timer")
"""What a seller's methods do, until an operator corrects its field `obstacle`."""
HARMLESS = (
    "code",
    "append a member",
    "add an argument",
    "declare a rename",
    "add a field",
    "upcast",
    "upcast",
    "backfill",
)
RISKY = ("insert a member", "rename an argument")
NEW_FIELDS = ("int = 0", "Decimal = 0", "float | None = 0", "str = index('')")
UPCASTER_NS = (0, 20_000, 1_000_000, 12_000_000)
"""The slowest is a hash of a password."""


@frozen
class Release:
    number: int = 0
    changes: tuple = ()
    stores_kind: bool = False
    """Whether the enum is in a field too, and not only in calls."""
    slow_sellers: range = range(0)
    """Those for which an upcaster takes time."""
    wait_for_timers_s: int | None = None
    members: tuple = KINDS
    amount: tuple = ("cents",)
    """The name of an argument, and then those that it is declared to have had."""
    arguments: tuple = ()
    fields: tuple = ()
    upcasters: tuple = ()
    """The duration of each. It stores `credit` in units that are half as large as before."""
    backfills: tuple = ()
    """The numbers of the orders whose jobs its migrations start."""
    earlier_backfills: tuple = ()
    """Those of all earlier releases. An obstacle may leave one unfinished, even past a rollback, and
    only a migration that overtakes it can run then."""

    @property
    def meaning(self):
        """Two releases read a stored call alike if this is equal."""
        return self.amount[-1], self.members.index(KINDS[0])

    @property
    def is_harmless(self):
        return not {*self.changes} & {*RISKY}


def next_release(base, earlier_releases, rng, number):
    """`number` must be higher than that of every other release and order."""
    changes = sorted({*rng.choices(HARMLESS + 2 * RISKY, k=rng.choice((1, 1, 2)))})
    earlier = sorted({order for each in earlier_releases for order in each.backfills})
    release = evolve(base, number=number, changes=tuple(changes), earlier_backfills=tuple(earlier))
    for change in changes:
        release = _changed(release, change, rng)
    return release


def _changed(release, change, rng):
    name = f"new_{release.number}"
    match change:
        case "append a member":
            return evolve(release, members=(*release.members, f"LAST_{release.number}"))
        case "insert a member":
            return evolve(release, members=(f"FIRST_{release.number}", *release.members))
        case "add an argument":
            return evolve(release, arguments=(*release.arguments, name))
        case "rename an argument":
            return evolve(release, amount=(f"cents_{release.number}",))
        case "declare a rename":
            return evolve(release, amount=(f"amount_{release.number}", *release.amount))
        case "add a field":
            return evolve(release, fields=(*release.fields, f"{name}: {rng.choice(NEW_FIELDS)}"))
        case "upcast":
            return evolve(release, upcasters=(*release.upcasters, rng.choice(UPCASTER_NS)))
        case "backfill":
            return evolve(release, backfills=(*release.backfills, release.number))
    return release


SOURCE = """
from decimal import Decimal
from enum import Enum, auto
from typing import Annotated

from leftfold import *
from simulated_cluster.costs import spend, work

NUMBER = {number}
UNITS_PER_CENT = 2 ** {version}

class Kind(Enum):
{members}

@effect(lease_s=2)
class Transfer(Effect[bool]):
    order: int
    seller: int
    kind: Kind
    cents: int

class Seller(Actor[int], version={version}):
    region: str = index("")
    serial: int = 0
    has_bank: bool = False
    obstacle: str = ""
    credit: int = 0
    payments: str = ""
    receipts: str = ""
{fields}
{upcasters}
    def _begin(self, step):
        work(step, self.key)
        if self.obstacle == f"reject {{step}}":
            raise Rejected("not now")
        assert self.obstacle != f"fail {{step}}"

    @command
    def settle_in(self, region: str) -> None:
        self.region = region
        self.has_bank = True

    @command
    def leave(self) -> None:
        self.context.delete(cancel_effects=True)

    @command
    def plan(self, order: int, kind: str, cents: int, after_ns: int, region: str) -> None:
        self.context.set_timer(Seller.due(region, order, Kind[kind], cents), after_ns=after_ns)

    @timer
    def due(self, region: str, {parameters}) -> None:
        self._begin("timer")
        if order % 2:
            self.context.set_timer(Seller.go(region, order, kind.name, {amount}), at=self.context.due)
        else:
            self._go(region, order, kind.name, {amount})

    @timer
    def go(self, region: str, order: int, kind: str, cents: int) -> None:
        self._go(region, order, kind, cents)

    def _go(self, region, order, kind, cents):
        if region:
            Market.at("").pay_out(order, kind, cents, region)
        else:
            self.pay(order, Kind[kind], cents)

    @command(internal=True)
    def pay(self, {parameters}) -> None:
        self._begin("pay")
        self.credit += {amount} * UNITS_PER_CENT
        self.payments += f"{{order}} {{kind.name}} {{{amount}}};"
        {store_kind}
        if self.has_bank and {amount}:
            name = f"payout-{{order}}-{{self.key}}" if order % {named_every} == 0 else None
            self.context.start(Transfer(order, self.key, kind, {amount}), key=name)

    @on_result
    def transferred(self, sent: Transfer, result: bool | GaveUp) -> None:
        self._begin("result")
        self.receipts += f"{{sent.order}} {{sent.kind.name}} {{sent.cents}};"

class Market(Actor[str]):
    orders: dict[int, int] = {{}}
    missed: dict[int, int] = {{}}
    fees: dict[int, int] = {{}}

    @command
    def fill(self, count: int) -> None:
        for key in range(count):
            Seller.at(key).region = {regions[0]!r}
            Seller.at(key).serial = key

    @command
    def pay_out(self, order: int, kind: str, cents: int, region: str) -> int:
        filters = {{}} if region == "all" else {{"region": region}}
        visit = Seller.pay(order, Kind[kind], cents)
        job = self.context.for_each(visit, then=Market.ended(order), **filters)
        self.orders[job] = order
        return job

    @timer
    def ended(self, order: int) -> None:
        if order % 3 == 0:  # This author takes every ending for a success.
            self.fees[order] = self.fees.get(order, 0) + 1
            self.missed[order] = 0
            return
        job = self.context.job
        self.missed[order] = job.total - job.done - job.deleted
{migrations}
app = App(actors=[Seller, Market], wait_for_timers_s={wait_for_timers_s})
"""
UPCASTER = """
    @upcast(from_version={version})
    @staticmethod
    def from_{version}(fields: Fields) -> Fields:
        if fields["serial"] in {sellers}:
            spend({duration_ns})
        return fields | {{"credit": 2 * fields["credit"]}}
"""
MIGRATION = """
@migration(overtakes={earlier})
def backfill_{order}() -> None:
    Market.at("").pay_out({order}, "BONUS", 0, "all")
"""
NEW_TIMERS = """
@migration(again=True, overtakes={backfills})
def replace_timers_{number}() -> None:
    for seller in Seller.all():
        for old in take_timers(seller, "due"):
            seller.context.set_timer(Seller.due(*old.arguments.values()), at=old.due)
"""


def source_of(release):
    fields = list(release.fields)
    store_kind = ""
    if release.stores_kind:
        fields.append("last_kind: Kind | None = None")
        store_kind = "self.last_kind = kind"
    amount, *former_names = release.amount
    hint = f"Annotated[int, Was(*{former_names})]" if former_names else "int"
    optional = [f"{amount}: {hint} = 0", *(f"{name}: int = 0" for name in release.arguments)]
    upcasters = (
        UPCASTER.format(version=version, duration_ns=duration_ns, sellers=release.slow_sellers)
        for version, duration_ns in enumerate(release.upcasters)
    )
    known = sorted({*release.earlier_backfills, *release.backfills})
    backfills = [f"backfill_{order}" for order in known]
    migrations = [
        MIGRATION.format(order=order, earlier=backfills[: known.index(order)])
        for order in release.backfills
    ]
    if release.changes and release.is_harmless:
        migrations.append(NEW_TIMERS.format(number=release.number, backfills=backfills))
    return SOURCE.format(
        number=release.number,
        wait_for_timers_s=release.wait_for_timers_s,
        version=len(release.upcasters),
        members="\n".join(f"    {name} = auto()" for name in release.members),
        fields="\n".join(f"    {field}" for field in fields),
        upcasters="".join(upcasters),
        parameters=", ".join(["order: int", "kind: Kind", *optional]),
        amount=amount,
        store_kind=store_kind,
        regions=REGIONS,
        named_every=NAMED_EVERY,
        migrations="".join(migrations),
    )
