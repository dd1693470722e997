"""Durations as text, with the long ones highlighted."""

from rich.text import Text

NOTICEABLE_NS, SLOW_NS = 10_000_000, 100_000_000
"""The durations from which all displays use yellow, and red."""


def format_ns(value: float) -> str:
    """A time with about three digits."""
    for factor, unit in ((1e9, "s"), (1e6, "ms"), (1e3, "µs")):
        if (amount := value / factor) >= 1:
            return f"{amount:.3g} {unit}" if amount < 100 else f"{amount:.0f} {unit}"
    return f"{value:.0f} ns"


def style_of(value_ns: float) -> str:
    """The style of a duration in a terminal."""
    return "bold red" if value_ns >= SLOW_NS else "yellow" if value_ns >= NOTICEABLE_NS else ""


def highlighted(value_ns: float) -> Text:
    """A duration in its style."""
    return Text(format_ns(value_ns), style_of(value_ns))
