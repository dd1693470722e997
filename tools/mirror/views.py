"""Drops views and creates them again, since PostgreSQL retypes no column that a view uses.

Guarantee: a view is created again with its owner, options, grants and comments, in the same
transaction. A view that has more than that, such as a security label, or that the mirror's role
does not own, is never touched.
"""

from collections.abc import Iterable

import psycopg
from attrs import frozen

from .dependents import Dependent, Kind, dependents_of
from .session import Obstacle, Session

VIEW = """
SELECT (pg_identify_object(tableoid, oid, 0)).identity, relowner::regrole::text,
    array_to_string(reloptions, ', '), pg_get_viewdef(oid)
FROM pg_class c
WHERE oid = %s AND relkind = 'v' AND relpersistence = 'p' AND pg_has_role(relowner, 'USAGE')
    AND NOT EXISTS (SELECT FROM pg_seclabel WHERE (classoid, objoid) = (c.tableoid, c.oid))"""
GRANTEE = "CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END"
GRANTS = f"""
SELECT privilege_type, {GRANTEE}, is_grantable
FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner))) WHERE oid = %(oid)s
UNION ALL
SELECT privilege_type || ' (' || quote_ident(attname) || ')', {GRANTEE}, is_grantable
FROM pg_attribute, aclexplode(attacl) WHERE attrelid = %(oid)s"""
COMMENTS = """
SELECT quote_ident(attname), quote_literal(description)
FROM pg_description LEFT JOIN pg_attribute ON (attrelid, attnum) = (objoid, objsubid)
WHERE classoid = 'pg_class'::regclass AND objoid = %s"""


@frozen
class View:
    """All that it takes to create a view again."""

    name: str
    """The view's quoted name, with its schema."""
    definition: list[str]
    """The statements that create the view and give it to its owner."""
    details: list[str]
    """The statements that restore its grants and comments."""

    @classmethod
    def read(cls, session: Session, oid: int) -> View | None:
        """Read a view's definition, or return None if the mirror could not restore it."""
        row = session.run(VIEW, [oid]).fetchone()
        if row is None:
            return None
        name, owner, options, query = row
        with_options = f"WITH ({options})" if options else ""
        definition = [
            f"CREATE VIEW {name} {with_options} AS {query}",
            f"ALTER VIEW {name} OWNER TO {owner}",
        ]
        details: list[str] = []
        for privilege, grantee, is_grantable in session.run(GRANTS, {"oid": oid}):
            option = "WITH GRANT OPTION" if is_grantable else ""
            details.append(f"GRANT {privilege} ON {name} TO {grantee} {option}")
        for column, comment in session.run(COMMENTS, [oid]):
            subject = f"COLUMN {name}.{column}" if column else f"VIEW {name}"
            details.append(f"COMMENT ON {subject} IS {comment}")
        return cls(name, definition, details)

    def create(self, session: Session) -> None:
        """Create the view again, or raise Obstacle if its query no longer works."""
        try:
            for statement in self.definition:
                session.run(statement)
        except (psycopg.ProgrammingError, psycopg.DataError) as error:
            raise Obstacle(
                f"A column changes its type, and the view {self.name} cannot be created again: "
                f"{error.diag.message_primary}. Drop that view, and the mirror goes on."
            ) from None
        # Default privileges may have granted the new view to other roles than the old one had.
        grants = session.run(GRANTS, {"oid": session.oid(self.name)})
        grantees = ", ".join({grantee for _, grantee, _ in grants})
        session.run(f"REVOKE ALL ON {self.name} FROM {grantees}")
        for statement in self.details:
            session.run(statement)


def collect_views(
    session: Session, dependents: Iterable[Dependent], views: dict[int, View]
) -> list[Dependent]:
    """Add these dependents to `views`, each after the views that are built on it. Return the
    dependents, direct or indirect, that are not views that the mirror can restore.
    """
    unrestorable: list[Dependent] = []
    for dependent in dependents:
        oid = dependent.view
        if oid in views:
            continue
        view = View.read(session, oid) if oid and dependent.kind is Kind.VIEW else None
        if oid is None or view is None:
            unrestorable.append(dependent)
        else:
            unrestorable += collect_views(session, dependents_of(session, oid), views)
            views[oid] = view
    return unrestorable
