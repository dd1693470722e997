"""Whether a deployment needs a worker, which only the imported app can tell."""

import contextlib
import sys
from collections.abc import Callable

from attrs import frozen

from ...actors.effect import is_effect
from ...actors.webhook import Webhook
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.worker.functions import marked_functions


@frozen
class WorkerService:
    """`leftfold work`, in a container or a unit of its own."""

    modules: tuple[str, ...]
    sends_webhooks: bool = False


def worker_for(
    app: str, modules: tuple[str, ...], *, is_required: bool, warn: Callable[[str], None]
) -> WorkerService | None:
    """The worker for the @runs functions in these modules; None if it would have nothing to run."""
    try:
        with contextlib.redirect_stdout(sys.stderr):  # The app may print when it is imported.
            loaded = load_app(app)
            functions = marked_functions(loaded, modules or (app.partition(":")[0],))
    except OperatorError as error:
        advice = "" if is_required else " For a worker, pass --worker."
        warn(f"The effects of {app} are unknown, since it cannot be loaded here.{advice} {error}")
        return WorkerService(modules) if is_required else None
    unmarked = [
        cls for id, cls in loaded.messages.items() if is_effect(cls) and id not in functions
    ]
    if names := ", ".join(cls.__name__ for cls in unmarked if cls is not Webhook):
        warn(f"No worker runs {names}: name the modules with @runs functions in --worker-module.")
    sends_webhooks = Webhook in unmarked
    if functions or sends_webhooks or is_required:
        return WorkerService(modules, sends_webhooks)
    return None
