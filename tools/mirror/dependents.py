"""Finds what users have built on a mirrored table or column, and which changes that can survive.

A *dependent* is a view, an index, a trigger, a policy or the like. Before the mirror empties or
retypes a column (alterations.py), it asks here whether a dependent would break. This module only
reads PostgreSQL's catalog.

When in doubt, a dependent counts as breaking, which stops the mirror. Somebody will notice a report
that is stale. Nobody may notice one that is wrong, or that shows rows that it used to hide.
"""

import re
from enum import StrEnum

from attrs import frozen

from .session import OWN, Session

# Gives the fields of `Dependent`. In PostgreSQL's catalog, a view is a rule named _RETURN, and both
# a default and a generated column are rows of pg_attrdef: a default depends on its own column
# (adnum = refobjsubid), and a generated column on others. The WHERE leaves out internal
# dependencies, NOT NULL constraints, and a view's dependency on itself. For a whole table, it
# includes what depends on the table's row type.
DEPENDENTS = """
SELECT DISTINCT
    CASE WHEN rulename = '_RETURN' THEN pg_describe_object('pg_class'::regclass, ev_class, 0)
        WHEN adnum <> refobjsubid
            THEN 'generated ' || pg_describe_object('pg_class'::regclass, adrelid, adnum)
        ELSE pg_describe_object(classid, objid, objsubid) END,
    CASE WHEN rulename = '_RETURN' THEN 'view'
        WHEN adnum = refobjsubid OR classid = 'pg_statistic_ext'::regclass THEN 'attached'
        WHEN classid = 'pg_class'::regclass AND objsubid = 0 THEN 'attached'
        WHEN contype = 'f' AND confrelid = refobjid AND refobjsubid = ANY (confkey) THEN 'other'
        WHEN contype IS NOT NULL THEN 'attached'
        WHEN classid = 'pg_trigger'::regclass THEN 'watcher'
        WHEN prrelid IS NOT NULL AND prqual IS NULL THEN 'watcher'
        ELSE 'other' END,
    ev_class
FROM pg_depend
    LEFT JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
    LEFT JOIN pg_rewrite r ON (classid, objid) = (r.tableoid, r.oid)
    LEFT JOIN pg_attrdef d ON (classid, objid) = (d.tableoid, d.oid)
    LEFT JOIN pg_constraint c ON (classid, objid) = (c.tableoid, c.oid)
    LEFT JOIN pg_publication_rel p ON (classid, objid) = (p.tableoid, p.oid)
WHERE deptype IN ('a', 'n') AND contype IS DISTINCT FROM 'n'
    AND (ev_class, rulename) IS DISTINCT FROM (refobjid, '_RETURN'::name)
    AND CASE refclassid
        WHEN 'pg_class'::regclass
            THEN refobjid = %(oid)s AND (%(column)s::name IS NULL OR attname = %(column)s)
        WHEN 'pg_type'::regclass THEN %(column)s::name IS NULL
            AND refobjid = (SELECT reltype FROM pg_class WHERE oid = %(oid)s) END
ORDER BY 1"""
FOREIGN_KEYS = """
SELECT pg_describe_object(tableoid, oid, 0) FROM pg_constraint WHERE confrelid = %s ORDER BY 1"""
VIEW = """
SELECT pg_get_viewdef(ev_class), ev_action::text FROM pg_rewrite
WHERE ev_class = %s AND rulename = '_RETURN'"""
NAME = r'(?:\w+|"(?:[^"]|"")+")'
"""The pattern of an SQL identifier, with or without quotes."""
COMPARES_ROWS = re.compile(r"\b(?:SELECT DISTINCT(?! ON )|EXCEPT|INTERSECT|UNION(?! ALL))\b")
"""Matches the operations that compare whole rows, and so use a column without naming it again."""
HIDES_NAMES = re.compile(r"\{SUBLINK|:aliascolnames \(|:alias \{ALIAS :aliasname \S+ :colnames \(")
"""Matches, in a view's tree, a subquery in an expression or a list of new names for a query's
columns."""
ANY_ITEM, OUTERMOST_ITEM = r"^ *|SELECT ", r"^ {4}|^ SELECT "
"""What precedes an item of a select list in a printed view: in any list, or in the outermost."""


class Kind(StrEnum):
    """How a dependent uses a column."""

    VIEW = "view"
    """A view, which may be materialized."""
    ATTACHED = "attached"
    """An index, a constraint, a default or statistics. PostgreSQL adapts these to a new type."""
    WATCHER = "watcher"
    """A trigger or a publication that lists the column."""
    OTHER = "other"
    """A policy, a generated column, a function, or a foreign key that refers to the column."""


@frozen
class Dependent:
    """A database object that a user has built on a table or a column."""

    description: str
    """A description such as `view finance.debtors`."""
    kind: Kind
    view: int | None
    """The oid of a view."""


def dependents_of(session: Session, oid: int, column: str | None = None) -> list[Dependent]:
    """Return the dependents of a table or a view, or only of one of its columns. The mirror's own
    triggers, indexes and constraints, whose names begin with OWN, are left out.
    """
    rows = session.run(DEPENDENTS, {"oid": oid, "column": column})
    return [Dependent(text, Kind(kind), view) for text, kind, view in rows if OWN not in text]


def foreign_keys_to(session: Session, oid: int) -> list[str]:
    """Describe the foreign keys that refer to any column of a table."""
    return [text for (text,) in session.run(FOREIGN_KEYS, [oid])]


def described(dependents: list[Dependent]) -> str:
    """List the dependents for a message."""
    return ", ".join(dict.fromkeys(each.description for each in dependents))


def needing_values(session: Session, oid: int, column: str) -> list[Dependent]:
    """Return the dependents that would go wrong if the column were all NULL. A view that only shows
    the column is not among them, but whatever is built on that view is checked in turn.
    """
    needing: list[Dependent] = []
    for dependent in dependents_of(session, oid, column):
        if dependent.kind is Kind.OTHER:
            needing.append(dependent)
        elif dependent.kind is Kind.VIEW:
            assert dependent.view is not None
            names = _names_shown(session, dependent.view, column)
            if not names:
                needing.append(dependent)
            for name in names:
                needing += needing_values(session, dependent.view, name)
    return needing


def _names_shown(session: Session, view: int, column: str) -> list[str]:
    """Return the names under which a view shows a column, or [] if it also filters or computes with
    it.

    The catalog does not tell these uses apart, so this reads the view's definition, in which
    PostgreSQL prints each item of a select list on a line of its own. The column is only shown if
    neither its name nor its aliases appear anywhere else. A subquery's select list is accepted too,
    unless the view can use that list's items without naming them (HIDES_NAMES).
    """
    [(definition, tree)] = session.run(VIEW, [view])
    if COMPARES_ROWS.search(definition):
        return []
    start = OUTERMOST_ITEM if HIDES_NAMES.search(tree) else ANY_ITEM
    name = session.value("SELECT quote_ident(%s)", column)
    # This matches an item that is only the column, as in `price,` or `orders.price AS cost,`.
    plain_item = re.compile(rf"(?m)(?:{start})(?:{NAME}\.)?{re.escape(name)}(?: AS ({NAME}))?,?$")
    shown_names = {alias or name for alias in plain_item.findall(definition)}
    names_elsewhere = set(re.findall(NAME, plain_item.sub("", definition)))
    if name in names_elsewhere or shown_names & names_elsewhere:
        return []
    # parse_ident takes the quotes off again.
    return [session.value("SELECT (parse_ident(%s))[1]", shown) for shown in sorted(shown_names)]
