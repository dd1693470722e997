"""A library's loans, and the kinds of lookup that lookups.py measures among them.

Each kind of lookup is written twice: for SQLite, and as a call of `Loan.find` or `Loan.count`. In
the names of the kinds, *candidates* are the loans that an index yields before further conditions
apply.
"""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import NamedTuple

from attrs import frozen

from leftfold import Actor, App, Index, Rejected, command, index, query

START = datetime(2030, 1, 1, tzinfo=UTC)


class Status(Enum):
    ASKED = "asked"
    OUT = "out"
    BACK = "back"
    LOST = "lost"


def tags_of(book: str, fine: int) -> tuple[str, ...]:
    """Half of all loans have the tag "fiction"."""
    return book, "fiction" if fine % 2 else "science"


class Loan(Actor[str], allow="users", indexes=[Index("branch", "due"), Index("tags", "due")]):
    member: str = index("")
    book: str = index("")
    branch: str = index("")
    status: Status = index(Status.ASKED)
    due: datetime = index(START, ordered=True)
    fine: int = 0
    renewed: bool = False
    tags: tuple[str, ...] = ()

    @command
    def put(
        self, member: str, book: str, branch: str, due_s: int, status: str, fine: int, renewed: bool
    ) -> None:
        self.member, self.book, self.branch, self.status = member, book, branch, Status(status)
        self.due, self.fine, self.renewed = START + timedelta(seconds=due_s), fine, renewed
        self.tags = tags_of(book, fine)


class Given(NamedTuple):
    """The values for one lookup."""

    member: str
    book: str
    branch: str
    due: datetime


@frozen
class Kind:
    """A kind of lookup. A member has 10 loans, a book 100, and a branch 2,000."""

    calls: int
    """How many lookups of this kind a round makes."""
    sql: str
    run: Callable[[Given], list[Loan] | int]


KEYS, COUNT = "SELECT key FROM loans WHERE", "SELECT count(*) FROM loans WHERE"
KINDS = {
    "one index, 10 found": Kind(
        100, f"{KEYS} member = :member ORDER BY key", lambda it: Loan.find(member=it.member)
    ),
    "one index, 100 found": Kind(
        30, f"{KEYS} book = :book ORDER BY key", lambda it: Loan.find(book=it.book)
    ),
    "one index, 2,000 found": Kind(
        3, f"{KEYS} branch = :branch ORDER BY key", lambda it: Loan.find(branch=it.branch)
    ),
    "two indexes, 10 candidates": Kind(
        100,
        f"{KEYS} member = :member AND status = 'out' ORDER BY key",
        lambda it: Loan.find(member=it.member, status=Status.OUT),
    ),
    "two indexes, 100 candidates": Kind(
        30,
        f"{KEYS} book = :book AND branch = :branch ORDER BY key",
        lambda it: Loan.find(book=it.book, branch=it.branch),
    ),
    "count, 10 candidates": Kind(
        100,
        f"{COUNT} member = :member AND status = 'out'",
        lambda it: Loan.count(member=it.member, status=Status.OUT),
    ),
    "count, 2,000 candidates": Kind(
        3,
        f"{COUNT} branch = :branch AND status = 'out'",
        lambda it: Loan.count(branch=it.branch, status=Status.OUT),
    ),
    "unindexed value, 10 candidates": Kind(
        100,
        f"{KEYS} member = :member AND renewed = 1 ORDER BY key",
        lambda it: Loan.find(member=it.member, renewed=True),
    ),
    "unindexed range, 100 candidates": Kind(
        30,
        f"{KEYS} book = :book AND fine > 900 ORDER BY key",
        lambda it: Loan.find(book=it.book, fine__gt=900),
    ),
    "unindexed order, 100 candidates": Kind(
        30,
        f"{KEYS} book = :book ORDER BY fine DESC, key DESC LIMIT 5",
        lambda it: Loan.find(book=it.book, order_by="-fine", limit=5),
    ),
    "page of a range": Kind(
        100,
        f"{KEYS} due >= :due ORDER BY due, key LIMIT 20",
        lambda it: Loan.find(due__gte=it.due, order_by="due", limit=20),
    ),
    "page of a compound index": Kind(
        100,
        f"{KEYS} branch = :branch AND due < :due ORDER BY due DESC, key DESC LIMIT 20",
        lambda it: Loan.find(branch=it.branch, due__lt=it.due, order_by="-due", limit=20),
    ),
    "page of a range, with another index": Kind(
        30,
        f"{KEYS} status = 'out' AND due >= :due ORDER BY due, key LIMIT 20",
        lambda it: Loan.find(status=Status.OUT, due__gte=it.due, order_by="due", limit=20),
    ),
    "page with after=": Kind(
        100,
        f"{KEYS} branch = :branch AND (due, key) > (:due, 'loan-0') ORDER BY due, key LIMIT 20",
        lambda it: Loan.find(branch=it.branch, order_by="due", limit=20, after=(it.due, "loan-0")),
    ),
    "page of a tag that half have": Kind(
        100,
        "SELECT key FROM tags WHERE tag = 'fiction' ORDER BY due DESC, key DESC LIMIT 20",
        lambda _: Loan.find(tags__contains="fiction", order_by="-due", limit=20),
    ),
    "page of a prefix": Kind(
        100,
        f"{KEYS} branch >= :branch AND branch < :branch || '~' ORDER BY branch, key LIMIT 20",
        lambda it: Loan.find(branch__startswith=it.branch, order_by="branch", limit=20),
    ),
    "__in on an index, 30 found": Kind(
        50,
        f"{KEYS} member IN (:member, 'm1', 'm2') ORDER BY key",
        lambda it: Loan.find(member__in=[it.member, "m1", "m2"]),
    ),
    "__in as a test, 10 candidates": Kind(
        100,
        f"{KEYS} member = :member AND status IN ('out', 'lost') ORDER BY key",
        lambda it: Loan.find(member=it.member, status__in=[Status.OUT, Status.LOST]),
    ),
    "count without an index": Kind(1, f"{COUNT} fine > 900", lambda _: Loan.count(fine__gt=900)),
}
NO_LOOKUP = Kind(100, "", lambda _: 0)


class Desk(Actor[str], allow="users"):
    @command
    def open(self) -> None:
        pass

    @query
    def look(
        self, kind: str, member: str, book: str, branch: str, due_s: int, expected: list[str] | None
    ) -> None:
        """Make one lookup of this kind, and check its result. An unknown kind makes no lookup."""
        given = Given(member, book, branch, START + timedelta(seconds=due_s))
        found = KINDS.get(kind, NO_LOOKUP).run(given)
        if expected is not None:
            results = [str(found)] if isinstance(found, int) else [loan.key for loan in found]
            if results != expected:
                raise Rejected(f"{kind}: found {results}, and SQLite {expected}")


app = App(actors=[Loan, Desk])
