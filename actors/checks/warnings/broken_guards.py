"""Warns when an `allow` function, an actor's *guard*, raises an exception by mistake. Raising
`Rejected` or `Forbidden` is a proper way to refuse a caller."""

from ...access import Guard
from ...errors import ContextMisuse, Rejected
from ...fields.required_fields import UNSET, required_fields
from ...protocol.client_errors import Forbidden
from ...protocol.failure import describe_error
from ...schema.routes import ActorType
from ..notices.app_warnings import warn


def warn_if_broken(
    guard: Guard, name: str, actor: ActorType, error: BaseException, *, has_actor: bool
) -> None:
    """Warn if a guard's error is a bug. `name` says what the guard protects. `has_actor` says
    whether the actor exists, rather than having been created only for the guard."""
    if isinstance(error, Rejected | Forbidden):
        return
    if not has_actor and _needs_existing_actor(error, actor.cls):
        return
    warn(
        "W207",
        f"The `allow` function of {name} raised {describe_error(error)}, so the caller was refused",
        "Make it return the allowed callers in every state, also for a new actor, and `[]` if "
        "there are none",
        at=guard.allow,
        about=type(error),
    )


def _needs_existing_actor(error: BaseException, cls: type) -> bool:
    """Return whether an error comes from reading what only an existing actor has. The placeholder
    of a field without a default fits no type, so it causes a TypeError as a key or an operand."""
    if isinstance(error, ContextMisuse):
        return repr(UNSET) in str(error)
    if isinstance(error, TypeError):
        return bool(required_fields(cls))
    return isinstance(error, AttributeError | LookupError)
