"""Warns in tests about a timer or an effect's result that its method has rejected, of which no
client is told."""

from ..app import App
from ..checks.notices.app_warnings import warn
from .failures import Failures


def warn_of_drops(app: App, drops: Failures) -> None:
    """Warn once of each method that has dropped something since the last call."""
    routes = (*app.timers.values(), *app.results.values())
    functions = {route.method.name: route.method.function for route in routes}
    for drop in drops.unreported.values():
        warn(
            "W202",
            f"{drop.handler} of {drop.actor} {drop.key!r} was rolled back and dropped, because "
            f"of {drop.error}: {drop.message}",
            "No client is told of this rejection: catch the rejection, or return instead of "
            "raising it",
            at=functions[drop.handler],
        )
    drops.unreported.clear()
