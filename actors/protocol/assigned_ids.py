"""Assigns ids to the actor types and messages that an app identifies by name, and not by a number
of its own choice.

An id has 16 bits on the wire, and hashes of that size collide, so the log assigns the ids. Its
table of names and ids is replicated state, and grows at each entry that activates a build with new
names. An id is never reassigned, so a client may cache a cluster's ids indefinitely. Ids are
private to one log: anything that leaves it, such as a post or an export, carries the name.

A new name gets the first free id at or after its hash. So two logs usually give a name the same id,
even if they have seen different builds. An `App` that runs without a log assigns ids in the same
way.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple
from zlib import crc32

from ..errors import DefinitionError

FIRST_ASSIGNED, LAST_ASSIGNED = 1 << 15, (1 << 16) - 1
ACTOR = "@"
"""The prefix of actor type names. Actor types have their own id space."""


class Claim(NamedTuple):
    """One class's request for an id."""

    names: tuple[str, ...]
    """The current name, then the former ones; empty if the class has only a number."""
    id: int | None
    """The number that the app has chosen for the class, if any."""
    is_actor: bool
    shown: str
    """The class's name in error messages."""


def assign(
    table: Mapping[str, int], claims: Iterable[Claim], retired: Iterable[Claim] = ()
) -> dict[str, int]:
    """Return a copy of the table with an id for each claim's current name. A renamed class keeps
    the id of its former name.

    `retired` has the previous build's claims, whose numbers may still be in use and so are not
    assigned. Raise DefinitionError if a chosen number belongs to another name.
    """
    # The classes with chosen numbers come first. Sorting makes the result independent of their
    # order in the App.
    table = dict(table)
    claims = sorted(claims, key=lambda claim: (claim.id is None, claim.names))
    # Actor types and messages have separate ids, so the keys below are pairs of (is_actor, id).
    name_by_id = {(name.startswith(ACTOR), id): name for name, id in table.items()}
    taken = {
        *name_by_id,
        *((any_claim.is_actor, any_claim.id) for any_claim in (*claims, *retired)),
    }
    claimants: dict[str | tuple[bool, int], Claim] = {}
    for claim in claims:
        id = next((table[name] for name in claim.names if name in table), claim.id)
        if claim.id is not None:
            _check_number(claim, id, name_by_id.get((claim.is_actor, claim.id)), table)
        if not claim.names:
            continue
        if id is None:
            id = _free_id(claim, taken)
            taken.add((claim.is_actor, id))
        # No two classes may end up with the same name, or with the same id.
        for identity in (claim.names[0], (claim.is_actor, id)):
            earlier = claimants.setdefault(identity, claim)
            if earlier is not claim:
                raise DefinitionError(
                    f"{earlier.shown} and {claim.shown} have or had the same name: give one of "
                    "them a name that was never used"
                )
        table[claim.names[0]] = id
    return table


def _check_number(
    claim: Claim, id: int | None, owner: str | None, table: Mapping[str, int]
) -> None:
    """Check a class that has chosen its number. `id` is what the table has for its names, or else
    that number, and `owner` is the name to which the table gives the number."""
    if id != claim.id:
        raise DefinitionError(f"{claim.shown} has the id {id} in this log: remove `id={claim.id}`")
    if not claim.names and id is not None and id < FIRST_ASSIGNED:
        # The app once chose this number, later named the class, and now goes back to the number.
        return
    if owner is not None and not any(table.get(name) == id for name in claim.names):
        raise DefinitionError(
            f"{claim.shown}: this log has given the id {id} to {owner.removeprefix(ACTOR)}; "
            f"choose an id below {FIRST_ASSIGNED} that was never used, or declare the rename with "
            "`was=`"
        )


def _free_id(claim: Claim, taken: set[tuple[bool, int | None]]) -> int:
    count = LAST_ASSIGNED + 1 - FIRST_ASSIGNED
    name_hash = crc32(claim.names[0].encode())
    for step in range(count):
        id = FIRST_ASSIGNED + (name_hash + step) % count
        if (claim.is_actor, id) not in taken:
            return id
    raise DefinitionError(f"there is no id left for {claim.shown}")
