"""Recognizes leftfold's own errors by their text, where nothing else tells them apart.

Give a new error a class or a code instead. The texts here are replicated state, or come from
replicas of older releases, so they can be neither reworded nor given a code. The refusals between
replicas are part of their protocol, and are named in runtime/gateway/peers/handshake.py.
"""

import re

DROPS = "it would drop stored values"
"""The beginning of a build's refusal that an operator can lift, by consenting to the loss."""
NO_TIME_FOR_GUARDS = "so guards that read the time refuse everyone"
"""The end of a query's refusal while the leader cannot write an entry, so that log time is out of
date (actors/clock/read_time.py). Its status is FORBIDDEN, so that older clients and web servers
take it for a refusal too."""


def is_undecided_guard(refusal: str) -> bool:
    """Return whether a guard may have refused only because it could not be told the time."""
    return refusal.endswith(NO_TIME_FOR_GUARDS)


def would_drop_values(refusal: str) -> bool:
    """Return whether a build was refused because it would drop stored values."""
    return DROPS in refusal


def values_dropped(refusal: str) -> str:
    """Return the values that a refusal to drop values names, without the remedy that follows
    them."""
    _, _, details = refusal.partition(f"{DROPS}: ")
    values, _, _ = details.partition(". ")
    return values


def without_advice_to_edit(refusal: str) -> str:
    """Remove from a build's refusal the remedies that change its code. They are no help for a
    rollback, whose code is already in the log."""
    return re.sub(": start an App that has it[^;]*", "", refusal)


def is_unknown_system_request(error: str) -> bool:
    """Return whether a request was refused because the cluster version is too old to know it."""
    return "there is no system request" in error


def problem_of_lookup(error: str) -> str | None:
    """Return what is wrong with the arguments of `find`, or None if the error is about something
    else."""
    if not error.startswith("find: "):
        return None
    return error.removeprefix("find: ")


def explained_dead_letter(reason: str) -> str:
    """Return a dead letter's reason as a person should read it. One stored reason names only the
    decorator for explicit message classes, and is reworded here."""
    unhandled = re.fullmatch(r"no @on_returned method takes message (\d+)", reason)
    if unhandled is None:
        return reason
    return (
        "this post was returned, but its sender has no @returned (or @on_returned) method for its "
        f"command, whose id is {unhandled[1]}: add that method, and retry the dead letter"
    )


def is_nested_too_deeply(error: str) -> bool:
    """Return whether a value was refused for the depth of its nesting."""
    return "levels deep" in error
