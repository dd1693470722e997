"""The stored values that stand in the way of a build, and the wording of its refusal."""

from heapq import nsmallest

from attrs import frozen

from ...errors import BuildRefused
from ...protocol.error_texts import DROPS
from ...schema.routes import ActorType
from ..converting.findings import Instances
from ..report import counted
from .inventory import Harm
from .meanings import Problem

KEYS_SHOWN_MAX = 5
ROLLBACK_REMEDY = "to drop these values, run `leftfold upgrade --back --drop-values`"


@frozen
class Obstacle:
    """Stored values that a build would drop or misread."""

    problem: str
    remedy: str
    can_be_dropped: bool = True
    """Whether an operator's consent lifts it."""


def refusal_for(obstacles: list[Obstacle], *, is_rollback: bool) -> BuildRefused:
    """The error for these obstacles. It asks for consent only if that would lift them all."""
    firm = [each for each in obstacles if not each.can_be_dropped]
    shown = firm or obstacles
    verdict = "it cannot read stored values as they were meant" if firm else DROPS
    problems = "; ".join(each.problem for each in shown)
    remedy = "; ".join(dict.fromkeys(each.remedy for each in shown))
    if is_rollback and not firm:
        remedy = ROLLBACK_REMEDY
    return BuildRefused(f"{verdict}: {problems}. {remedy[0].upper()}{remedy[1:]}")


def holding(problem: Problem, count: int, noun: str) -> str:
    """Say how many things have a problem."""
    if not problem.name:  # It is about a whole message.
        return f"{problem}, and has {counted(count, noun)}"
    verb = "holds" if count == 1 else "hold"
    if problem.is_removal:
        return f"{problem.owner}.{problem.name} is gone, and {counted(count, noun)} {verb} a value in it"
    return f"{problem}, and {counted(count, noun)} {verb} such a value"


def some_keys(actor: ActorType, keys: Instances) -> str:
    """Name a few actors. The choice does not depend on the order in which they were examined."""
    shown = [_shown_key(actor, key) for key in nsmallest(KEYS_SHOWN_MAX, keys)]
    others = " and others" if len(keys) > len(shown) else ""
    return f"{actor.name} {', '.join(shown)}{others}"


def _shown_key(actor: ActorType, key: bytes) -> str:
    try:
        return repr(actor.decode_key(key))
    except ValueError:  # Cluster version 8 let a release change the type of a stored key.
        return repr(key)


def remedy_for(problem: Problem, name: str, old_version: int, new_version: int) -> str:
    """What the author of the new build can do about a problem of the class with this name."""
    if new_version > old_version:
        option = "drops" if problem.is_loss else "reinterprets"
        return (
            f"convert {problem.name} in the upcaster of {name}, or if this is intended, write "
            f'@upcast(..., {option}=["{problem.name}"])'
        )
    upcast = f"give {name} version={old_version + 1} and an @upcast(from_version={old_version})"
    if problem.harm is Harm.REPLACED:
        return f'if it was renamed, annotate the new field with Was("{problem.name}"); or {upcast}'
    if problem.is_loss:
        return (
            f"keep the field, read it in a @migration, or give {name} version={old_version + 1} and "
            f"an @upcast(from_version={old_version})"
        )
    return f"keep it as it was (a renamed member of an enum needs an alias, OLD = NEW), or {upcast}"
