"""Finds out whether a deployment needs a worker, which only the imported app can tell.

A *worker* (`leftfold work`) runs the app's effects, such as HTTP calls, with the functions that are
marked `@runs`. It takes a *lease* on an effect for each attempt.
"""

import contextlib
import sys
from collections.abc import Callable
from math import ceil

from attrs import frozen

from ...actors.effect import is_effect, options_of
from ...actors.webhook import Webhook
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.worker.functions import marked_functions

GRACE_S = 60
EXIT_S = 10
"""The time that the platform adds to a worker's grace period, so that the worker can hand its
unfinished attempts back to the cluster.
"""


@frozen
class WorkerService:
    """`leftfold work`, in a container or a unit of its own."""

    modules: tuple[str, ...]
    sends_webhooks: bool = False
    grace_s: int = GRACE_S

    @property
    def stop_s(self) -> int:
        """How long after SIGTERM the platform kills the worker."""
        return self.grace_s + EXIT_S


def worker_for(
    app: str,
    modules: tuple[str, ...],
    grace_s: int,
    *,
    is_required: bool,
    warn: Callable[[str], None],
) -> WorkerService | None:
    """The worker for the @runs functions in these modules; None if it would have nothing to run."""
    try:
        with contextlib.redirect_stdout(sys.stderr):  # The app may print when it is imported.
            loaded = load_app(app)
            functions = marked_functions(loaded, modules or (app.partition(":")[0],))
    except OperatorError as error:
        advice = "" if is_required else " For a worker, pass --worker."
        warn(f"The effects of {app} are unknown, since it cannot be loaded here.{advice} {error}")
        return WorkerService(modules, grace_s=grace_s) if is_required else None
    unmarked = [
        cls for id, cls in loaded.messages.items() if is_effect(cls) and id not in functions
    ]
    # A Webhook needs no @runs function, since the worker has a built-in one.
    if names := ", ".join(cls.__name__ for cls in unmarked if cls is not Webhook):
        warn(f"No worker runs {names}: name the modules with @runs functions in --worker-module.")
    sends_webhooks = Webhook in unmarked
    classes = [loaded.messages[id] for id in functions]
    _warn_of_long_leases([*classes, Webhook] if sends_webhooks else classes, grace_s, warn)
    if functions or sends_webhooks or is_required:
        return WorkerService(modules, sends_webhooks, grace_s)
    return None


def _warn_of_long_leases(classes: list[type], grace_s: int, warn: Callable[[str], None]) -> None:
    leases_s = {cls.__name__: options_of(cls).lease_s for cls in classes}
    if names := [name for name, lease_s in leases_s.items() if lease_s > grace_s]:
        warn(
            f"The lease_s of {', '.join(names)} exceeds the worker's grace period of {grace_s} s, so "
            "a release may interrupt an attempt, which then starts again. To let it finish, pass "
            f"--worker-grace-s {ceil(max(leases_s.values()))}."
        )
