"""Words the refusal of a build that would lose or misread stored values, with a remedy for each
problem.

A *fault* always refuses the build. An *obstacle* is a problem of stored values that the build has
not declared. An operator's *consent* (`--drop-values`) lifts an obstacle that only loses values,
and any other obstacle is called *firm*.
"""

from collections.abc import Collection
from heapq import nsmallest

from attrs import frozen

from ...errors import BuildRefused
from ...protocol.error_texts import DROPS
from ...schema.routes import ActorType
from ..converting.findings import Instances
from ..report import counted
from .declarations import (
    BY_POSITION,
    DRAWN,
    GONE,
    IRREVERSIBLE,
    LEFT_OUT,
    REQUIRED,
    UNKNOWN,
    UNLISTED,
    Problem,
)
from .inventory import Harm

KEYS_SHOWN_MAX = 5
ROLLBACK_REMEDY = "to drop these values, run `leftfold upgrade {} --drop-values`"
ROLLBACK_CONSENT = "to accept that, run `leftfold upgrade {} --drop-values`"
RELEASE_CONSENT = "to accept the loss instead, run `leftfold upgrade --now --drop-values`"


@frozen
class Obstacle:
    """Stored values that a build would drop or misread."""

    problem: str
    remedy: str
    can_be_dropped: bool = True
    """Whether an operator's consent lifts this obstacle."""
    is_change: bool = False
    """Whether the values would be replaced by others, and not dropped or misread."""
    offers_consent: bool = False
    """Whether the refusal of a release names `--drop-values`, as that of a rollback always does."""
    caution: str = ""
    """What an operator should know before consenting to a rollback."""


def refusal_for(
    obstacles: list[Obstacle], faults: Collection[str], cautions: list[str], *, going_back: str
) -> BuildRefused:
    """Make the error for these faults and obstacles.

    It suggests consent only if that would lift all obstacles, and then adds the `cautions`. For an
    older build, `going_back` has the options of `leftfold upgrade` that activate it.
    """
    firm = [each for each in obstacles if not each.can_be_dropped]
    shown = firm + [each for each in obstacles if each.can_be_dropped]
    verdict = "it cannot read some stored values correctly" if firm else DROPS
    if firm and all(each.is_change for each in firm):
        verdict = "it would change stored values"
    # Tools take the text DROPS to mean that only consent is missing, so it must not appear here.
    if faults:
        verdict = f"{'; '.join(faults)}. Besides, {verdict if firm else 'values would be lost'}"
    problems = "; ".join(each.problem for each in shown)
    # Tools show only the problems, and word the consent themselves. One example is enough.
    if going_back and (caution := next((each.caution for each in shown if each.caution), "")):
        problems += f"; {caution}"
    remedies = [each.remedy for each in shown]
    # Older code cannot be edited, so consent replaces the remedies of all obstacles that it would
    # lift. For a release, consent is only offered in addition to them.
    if going_back and not firm:
        problems = "; ".join([problems, *(() if faults else cautions)])
        consent = ROLLBACK_CONSENT if any(each.is_change for each in shown) else ROLLBACK_REMEDY
        remedies = [consent.format(going_back)]
    elif going_back and len(firm) < len(shown):
        remedies = [*(each.remedy for each in firm), "the others then need --drop-values"]
    elif not (firm or faults) and all(each.offers_consent for each in shown):
        remedies.append(RELEASE_CONSENT)
    remedy = "; ".join(dict.fromkeys(remedies))
    return BuildRefused(f"{verdict}: {problems}. {remedy[0].upper()}{remedy[1:]}")


def holding(problem: Problem, count: int, noun: str) -> str:
    """Say how many things have a problem."""
    if problem.change == IRREVERSIBLE:
        return f"{problem} in {counted(count, noun)}"
    if not problem.name:  # It is about a whole message.
        return f"{problem}, and has {counted(count, noun)}"
    if problem.change in (REQUIRED, DRAWN, UNKNOWN):
        return f"{problem}, which affects {counted(count, noun)}"
    verb = "holds" if count == 1 else "hold"
    if problem.change in (GONE, LEFT_OUT):
        return f"{problem}, and {counted(count, noun)} {verb} a value in it"
    return f"{problem}, and {counted(count, noun)} {verb} a value that this affects"


def staying_empty(removed: Collection[str]) -> str:
    """Say that a rollback does not refill what the release has removed."""
    return (
        f"what the release has removed ({', '.join(sorted(removed))}) comes back empty, since a "
        "rollback moves no values back"
    )


def keeping_attribute(problem: Problem) -> str:
    """Word the remedy for an attribute that an older class does not name, but may still use."""
    if not problem.can_be_kept:
        return ""
    return (
        "if the older code sets such an attribute indirectly, as with setattr or in a helper, do not "
        f'drop it: write App(..., renamed={{"{problem.subject}": "{problem.name}"}}) in the active '
        "code, release that, and then restart the replicas with the older code"
    )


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


def declaring(problem: Problem) -> str:
    """Word the remedy for a problem that a declaration settles."""
    assert problem.declaration
    if problem.harm is Harm.MISREAD:
        return (
            f"make sure that the upcaster converts {problem.name}, and write {problem.declaration}"
        )
    if not problem.name:
        method = problem.owner.rpartition(".")[2]
        return (
            f'if {method} was renamed, give the new method was="{method}"; to drop all that waits '
            f"for it, write {problem.declaration}"
        )
    dropping = f"to drop it, write {problem.declaration}"
    if problem.change == UNKNOWN:
        renaming = f'annotate the field that takes its values with Was("{problem.name}")'
        return f"correct the name in the upcaster, or {renaming}; {dropping}"
    if problem.change != GONE:
        return f'to keep it, return it from the upcaster as "{problem.name}"; {dropping}'
    if problem.alternative:
        return f"{problem.alternative}; {dropping}"
    name = problem.name
    return f'if {name} was renamed, annotate the new field with Was("{name}"); {dropping}'


def upcasting(problem: Problem, class_name: str, version: int) -> str:
    """Word the remedy for a value that a class of this version cannot read as it was meant."""
    if problem.change in (REQUIRED, DRAWN):
        return defaulting(problem)
    if problem.change.endswith(UNLISTED):
        return "put that name back in its `Was`"
    if problem.harm is Harm.CHANGED:
        return keeping_values(problem, class_name, version)
    naming = f', reinterprets=["{problem.subject}"]' if problem.harm is Harm.MISREAD else ""
    if problem.change.endswith(BY_POSITION):
        return (
            "keep its fields in their places (a renamed one needs `Was`), or give "
            f"{class_name} version={version + 1} and an @upcast(from_version={version}{naming})"
        )
    is_about_enum = problem.harm in (Harm.MISREAD, Harm.RETIRED)
    alias = " (a renamed member of an enum needs an alias, OLD = NEW)" if is_about_enum else ""
    return (
        f"keep it as it was{alias}, or give {class_name} version={version + 1} and an "
        f"@upcast(from_version={version}{naming})"
    )


def leaving_alone(problem: Problem) -> str:
    """Word the remedy that needs no upcaster, for a value that a hook or a decoder would change."""
    return f"make the hooks and the type of {problem.subject} leave its stored values alone"


def keeping_values(problem: Problem, class_name: str, version: int) -> str:
    """Word all remedies for a value that a hook or a decoder would change."""
    keeping = leaving_alone(problem)
    if problem.is_upcast:
        return f"{keeping}, or have the upcaster of {class_name} return the changed values"
    return (
        f"{keeping}, or give {class_name} version={version + 1} and an "
        f"@upcast(from_version={version}) that returns the changed values"
    )


def fitting(class_name: str, version: int, *, is_rollback: bool) -> str:
    """Word the remedy for a stored actor that its new class cannot decode."""
    if is_rollback:
        return "change such actors with commands or `leftfold set`, and try again"
    return (
        f"keep the field as it was, or give {class_name} version={version + 1} and an "
        f"@upcast(from_version={version})"
    )


def inverting(subject: str) -> str:
    """Word the remedy for what only an inverse can take back to an older build."""
    return (
        f"give {subject} an @inverse in the active code, release that, and then restart the replicas "
        "with this build"
    )


def defaulting(problem: Problem) -> str:
    """Word the remedy for a field that stored values lack."""
    if problem.change == DRAWN:
        return "give it a fixed default such as None, and assign it in commands and in a migration"
    return (
        f'if {problem.name} was renamed, annotate it with Was("its_old_name"); if it is new, give '
        "it a default"
    )


def removing_class(name: str) -> str:
    """Word the remedy for an actor class that is gone."""
    return (
        f'if it was renamed, give the new class was="{name}"; to drop its actors, write '
        f'App(..., removed=["{name}"])'
    )
