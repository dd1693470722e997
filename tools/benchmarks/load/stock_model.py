"""The domain model of the benchmark `aggregates`, as a team might have it before choosing a database.

A product's stock arrives in batches, and each order line is served by the earliest batch that has
enough left. A product with its batches and lines is an *aggregate*: one command changes all of it or
none. The model imports no database, so every system in the comparison runs these same methods.
"""

BATCHES = 10
BATCH_UNITS = 1_000_000


class Batch:
    """One delivery of a product."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.left = BATCH_UNITS


class Line:
    """One order's claim to some units of a batch."""

    def __init__(self, number: int, quantity: int, batch: Batch) -> None:
        self.number = number
        self.quantity = quantity
        self.batch = batch


class Product:
    """The root of the aggregate."""

    def __init__(self) -> None:
        self.batches = [Batch(number) for number in range(BATCHES)]
        self.lines: dict[int, Line] = {}
        self.sold = 0

    def allocate(self, number: int, quantity: int) -> int:
        """Add an order line, and return the number of the batch that serves it."""
        batch = next(batch for batch in self.batches if batch.left >= quantity)
        self.lines[number] = Line(number, quantity, batch)
        batch.left -= quantity
        self.sold += quantity
        return batch.number

    def release(self, number: int) -> int:
        """Remove an order line, and return the number of the batch that gets its units back."""
        line = self.lines.pop(number)
        line.batch.left += line.quantity
        self.sold -= line.quantity
        return line.batch.number

    def fill(self, first: int, count: int) -> None:
        """Add lines of one unit each, with consecutive numbers."""
        for number in range(first, first + count):
            self.allocate(number, 1)

    def totals(self) -> tuple[int, int]:
        """Count the units that are sold, both by the product's own figure and by its batches."""
        return self.sold, sum(BATCH_UNITS - batch.left for batch in self.batches)
