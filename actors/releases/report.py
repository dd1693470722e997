"""What an activation has done to the stored values, for operators, tests and tools.

An activation is the switch to another build of the app (activation.py). None of this report is
replicated, and no verdict depends on it.
"""

from attrs import Factory, define, frozen


@frozen(order=True)
class Drop:
    """The values of one field, class or timer method that a release drops."""

    name: str
    """The name of what is dropped, such as "Order.note", or "Order" for a class."""
    count: int
    """How many actors, timers or other stored items lose a value other than the default.
    `holder` says which kind of item they are."""
    holder: str
    """What holds the values, as in "Order actor" or "pending timer"."""
    is_declared: bool
    declaration: str
    """The code that the author writes to declare the drop."""

    def __str__(self) -> str:
        return f"{self.name}, in {counted(self.count, self.holder)}"


@define
class ReleaseReport:
    """The report of one activation. After a refusal, it has the drops that were found until then."""

    drops: list[Drop] = Factory(list[Drop])
    converted: list[str] = Factory(list[str])
    """The classes whose version has changed, apart from actor classes without actors."""
    undone: list[str] = Factory(list[str])
    """The migrations whose inverses have run."""
    warnings: list[str] = Factory(list[str])
    """Whatever else the author should know, as sentences."""
    changes_values: bool = False
    """Whether the build took over, and may have changed anything that is stored: by converting,
    migrating or dropping values, or by abandoning pending work."""


def counted(count: int, noun: str) -> str:
    """Write a number with its noun, in the singular or the plural."""
    return f"{count:,} {noun}{'s' * (count != 1)}"
