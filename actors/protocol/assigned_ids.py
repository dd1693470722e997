"""The ids of actor types and messages that have a name in place of a number.

An id has 16 bits on the wire, and hashes of that size collide, so the log assigns the ids. Its
table of names and ids is replicated state, and grows at each entry that activates a build with new
names. An id is never reassigned, so a client may cache a cluster's ids indefinitely. Ids are
private to one log: anything that leaves it, such as a post or an export, carries the name.

A new name gets the first free id at or after its hash. Logs with different histories therefore
rarely differ, and an `App` has its own ids for use without a log.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple
from zlib import crc32

from ..errors import DefinitionError

FIRST_ASSIGNED, LAST_ASSIGNED = 1 << 15, (1 << 16) - 1
ACTOR = "@"
"""The prefix of actor type names. Actor types have their own id space."""


class Claim(NamedTuple):
    """What one class of an app asks of the table."""

    names: tuple[str, ...]
    """The current name, then the former ones; empty if the class has only a number."""
    id: int | None
    is_actor: bool
    shown: str


def assign(
    table: Mapping[str, int], claims: Iterable[Claim], retired: Iterable[Claim] = ()
) -> dict[str, int]:
    """Return the table with an id for each name. `retired` are the previous build's claims, whose
    numbers may still be in use. Raises DefinitionError if a number belongs to another name.
    """
    table, claims = dict(table), sorted(claims, key=lambda claim: (claim.id is None, claim.names))
    named = {(name.startswith(ACTOR), id): name for name, id in table.items()}
    taken = {*named, *((known.is_actor, known.id) for known in (*claims, *retired))}
    owners: dict[str | tuple[bool, int], Claim] = {}
    for claim in claims:
        id = next((table[name] for name in claim.names if name in table), claim.id)
        if claim.id is not None:
            _check_number(claim, id, named.get((claim.is_actor, claim.id)), table)
        if not claim.names:
            continue
        if id is None:
            id = _free_id(claim, taken)
            taken.add((claim.is_actor, id))
        for identity in (claim.names[0], (claim.is_actor, id)):
            other = owners.setdefault(identity, claim)
            if other is not claim:
                raise DefinitionError(
                    f"{other.shown} and {claim.shown} have or had the same name: give one of them a "
                    "name that was never used"
                )
        table[claim.names[0]] = id
    return table


def _check_number(
    claim: Claim, id: int | None, owner: str | None, table: Mapping[str, int]
) -> None:
    if id != claim.id:
        raise DefinitionError(f"{claim.shown} has the id {id} in this log: remove `id={claim.id}`")
    if not claim.names and id is not None and id < FIRST_ASSIGNED:
        return  # The app chose this number, and is reverting a class that it had converted.
    if owner is not None and not any(table.get(name) == id for name in claim.names):
        raise DefinitionError(
            f"{claim.shown}: this log has given the id {id} to {owner.removeprefix(ACTOR)}; "
            f"choose an id below {FIRST_ASSIGNED} that was never used, or declare the rename with "
            "`was=`"
        )


def _free_id(claim: Claim, taken: set[tuple[bool, int | None]]) -> int:
    count, first = LAST_ASSIGNED + 1 - FIRST_ASSIGNED, crc32(claim.names[0].encode())
    for step in range(count):
        id = FIRST_ASSIGNED + (first + step) % count
        if (claim.is_actor, id) not in taken:
            return id
    raise DefinitionError(f"there is no id left for {claim.shown}")
