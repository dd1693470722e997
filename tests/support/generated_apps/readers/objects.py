"""The tables of objects, in `leftfold sql` and in the mirror. One statement reads the diaries of a
class of actors through them: it follows references, and the items of a list and of a set."""

from collections import defaultdict

from ..findings import expect
from ..undeclared import MASK

STATEMENT = """
select d._holder as holder, d.item_key as position, e._id as id, e."before", e."after", e.field_number,
    {fee} as fee, e.secret, k.grade, k.raw, p.uses,
    (select count(*) from {seen} s where s._holder = k._id) as seen
from {entries} e join {kit} k on k._id = e.kit join {part} p on p._id = k.part
left join {diary} d on d.value = e._id"""
GRADE = "STAGES.by_name['first'][0]"


def actors_with_entries(actors, state):
    """Yield each class of actors that has written a diary, with the diaries that are not empty."""
    for number, actor in enumerate(actors):
        rows = [row for (at, _), row in state.items() if at == number and actor.diary]
        if diaries := [row[actor.diary_number] for row in rows if row[actor.diary_number]]:
            yield actor, diaries


def mirrored_classes(actors):
    """Return the classes of the actors whose diaries are undeclared, and those of their objects."""
    chosen = [actor for actor in actors if is_mirrored(actor)]
    names = [name for actor in chosen for name in (actor.name, actor.diary.cls)]
    return [*names, "Kit", "Part"] if names else []


def is_mirrored(actor):
    """The mirror follows the objects of an actor only if its class has an undeclared field."""
    return actor.diary is not None and actor.diary.declared_as != "a subclass"


def check_diaries(actor, diaries, select, quoted):
    """`select` returns the rows of a statement as dicts, and `quoted` a table's name for it."""
    diary = actor.diary
    tables = {"entries": diary.cls, "diary": f"_{actor.name}_diary"}
    tables |= {"kit": "Kit", "part": "Part", "seen": "Kit_seen"}
    has_fee = diary.has("add with a default") or diary.has("add by an upcaster")
    names = {role: quoted(name) for role, name in tables.items()}
    by_holder = defaultdict(list)
    for row in select(STATEMENT.format(**names, fee="e.fee" if has_fee else "null")):
        by_holder[row["holder"]].append(row)
    expect("entries that no diary holds", by_holder.get(None), None)
    for rows in by_holder.values():
        rows.sort(key=lambda row: row["position"])
        _check_links_and_kits(rows)
    shown = ([(row["field_number"], row["fee"]) for row in rows] for rows in by_holder.values())
    expected = ([(entry.field_number, entry.fee) for entry in entries] for entries in diaries)
    expect("entries", sorted(shown, key=repr), sorted(expected, key=repr))


def _check_links_and_kits(rows):
    """Each entry has used the kit of the one before it."""
    ids = [None, *(row["id"] for row in rows), None]
    for at, row in enumerate(rows):
        uses = int(at < len(rows) - 1)
        expect("position", row["position"], at)
        expect("neighbors", (row["before"], row["after"]), (ids[at], ids[at + 2]))
        expect("secret and constant", (row["secret"], row["grade"]), (MASK, GRADE))
        expect("uses of a kit", (row["uses"], row["seen"]), (uses, uses))
        expect("buffer", row["raw"], repr(bytearray(b"a" + b"b" * uses)))
