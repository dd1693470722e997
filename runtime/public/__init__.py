"""What applications and clients import: `from leftfold import App, Client, Command, actor, message`.

This is the package `leftfold` itself, and only re-exports names from leftfold.actors and
leftfold.runtime.client. A name is imported on first use, so that `import leftfold` costs nothing:
every process of a replica does it.
"""

import sys
from importlib import import_module

from .former_paths import FormerPaths

TYPE_CHECKING = False  # Importing `typing` would take longer than all the rest.
if TYPE_CHECKING:
    from leftfold.actors import (
        Actor,
        ActorsError,
        App,
        Cancelled,
        Command,
        Context,
        DefinitionError,
        Effect,
        EffectPending,
        Fields,
        FormerTimer,
        GaveUp,
        Guest,
        Index,
        Job,
        PermanentError,
        Rejected,
        Retry,
        RetryAfter,
        Returned,
        Table,
        TargetQuarantined,
        Unbounded,
        Was,
        actor,
        audience,
        command,
        effect,
        effect_cancelled,
        event,
        former,
        handler,
        index,
        invariant,
        message,
        migration,
        on_result,
        on_returned,
        on_timer,
        query,
        returned,
        runs,
        setting,
        state,
        take_timers,
        timer,
        unchecked,
        upcast,
    )
    from leftfold.actors.testing import Folded
    from leftfold.runtime.client import (
        BEFORE_ALL,
        OLDEST_RETAINED,
        ActorFailed,
        AnswerForgotten,
        BadRequest,
        BlockingClient,
        Client,
        ClientClosed,
        ClientError,
        ClusterPosition,
        Disconnected,
        DiskFull,
        Event,
        EventsLost,
        Forbidden,
        MemoryFull,
        NoSuchActor,
        NotApplied,
        OutOfOrder,
        Position,
        Quarantined,
        ReplyTooLarge,
        RequestFailed,
        RequestRefused,
        SessionExpired,
        Skipped,
        TimedOut,
        TooManyActors,
        TooManySessions,
        Unknown,
        UnknownMessage,
        Unreadable,
        WindowExceeded,
        WrongCluster,
        outcomes_of,
    )

__all__ = [
    "BEFORE_ALL",
    "OLDEST_RETAINED",
    "Actor",
    "ActorFailed",
    "ActorsError",
    "AnswerForgotten",
    "App",
    "BadRequest",
    "BlockingClient",
    "Cancelled",
    "Client",
    "ClientClosed",
    "ClientError",
    "ClusterPosition",
    "Command",
    "Context",
    "DefinitionError",
    "Disconnected",
    "DiskFull",
    "Effect",
    "EffectPending",
    "Event",
    "EventsLost",
    "Fields",
    "Folded",
    "Forbidden",
    "FormerTimer",
    "GaveUp",
    "Guest",
    "Index",
    "Job",
    "MemoryFull",
    "NoSuchActor",
    "NotApplied",
    "OutOfOrder",
    "PermanentError",
    "Position",
    "Quarantined",
    "Rejected",
    "ReplyTooLarge",
    "RequestFailed",
    "RequestRefused",
    "Retry",
    "RetryAfter",
    "Returned",
    "SessionExpired",
    "Skipped",
    "Table",
    "TargetQuarantined",
    "TimedOut",
    "TooManyActors",
    "TooManySessions",
    "Unbounded",
    "Unknown",
    "UnknownMessage",
    "Unreadable",
    "Was",
    "WindowExceeded",
    "WrongCluster",
    "actor",
    "audience",
    "command",
    "effect",
    "effect_cancelled",
    "event",
    "former",
    "handler",
    "index",
    "invariant",
    "message",
    "migration",
    "on_result",
    "on_returned",
    "on_timer",
    "outcomes_of",
    "query",
    "returned",
    "runs",
    "setting",
    "state",
    "take_timers",
    "timer",
    "unchecked",
    "upcast",
]

sys.meta_path.append(FormerPaths())


def _import_own_modules_eagerly() -> None:
    """Under `-X lazy_imports=all`, a submodule such as `effect` would replace the function of that
    name in its package, and the rest of leftfold would be imported in the middle of a command."""
    if sys.version_info >= (3, 15) and sys.get_lazy_imports() == "all":
        previous = sys.get_lazy_imports_filter()

        def may_be_lazy(importer: str, *imported: object) -> bool:
            is_own = str(importer).partition(".")[0] == __name__
            return not is_own and (previous is None or previous(importer, *imported))

        sys.set_lazy_imports_filter(may_be_lazy)


_import_own_modules_eagerly()

_SOURCE_MODULES = ("leftfold.actors", "leftfold.runtime.client", "leftfold.actors.testing")
"""The modules that define the names, in search order. An application needs only the first."""


def __getattr__(name: str) -> object:
    if name in __all__:
        for module in map(import_module, _SOURCE_MODULES):
            if hasattr(module, name):
                globals()[name] = value = getattr(module, name)
                return value
    raise AttributeError(f"module 'leftfold' has no attribute {name!r}", name=name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
