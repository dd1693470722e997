"""Turns an error of PostgreSQL's into one line that names its cause and the remedy.

The mirror stores that line in the table `_mirror`, where the database's users can read it. So the
line leaves out the detail and the context of an error wherever they may quote a row.
"""

import re
from contextlib import suppress

import psycopg
from psycopg import errors

from .session import Session, quoted

FUNCTION = re.compile(r'(?m)^(?:PL/\w+|SQL) function ([^(\n]+\(\)|"[^"]+")')
"""Matches a function in the context of an error, where the outermost call comes last."""
EXPRESSIONS = """
SELECT string_agg(DISTINCT pg_describe_object(classid, objid, 0), ', ')
FROM pg_depend JOIN pg_class t ON (refclassid, refobjid) = (t.tableoid, t.oid)
WHERE relnamespace = to_regnamespace(%s) AND (classid, objid) IN (
    SELECT t.tableoid, indexrelid FROM pg_index WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
    UNION SELECT tableoid, oid FROM pg_attrdef
    UNION SELECT tableoid, oid FROM pg_constraint WHERE contype = 'c')"""
"""Lists what evaluates a user's expression for each row of a schema's tables: indexes with an
expression or a condition, defaults, generated columns and CHECK constraints.
"""
BLAMING_AN_OBJECT = (
    errors.FeatureNotSupported,
    errors.DependentObjectsStillExist,
    errors.InvalidColumnReference,
)
"""The errors whose detail names a view, a rule, a publication or the like."""
UNIQUE = (
    "If the app lets that value repeat, drop the index. Otherwise, replace it with a constraint "
    "that is DEFERRABLE"
)
REMEDIES: dict[type[psycopg.Error], str] = {
    errors.UniqueViolation: UNIQUE,
    errors.ExclusionViolation: UNIQUE,
    errors.ForeignKeyViolation: (
        "A row would refer to one that does not exist. If it is a row of yours, delete it, or "
        "declare the foreign key with ON DELETE CASCADE or SET NULL. If it is mirrored, drop the "
        "foreign key"
    ),
    errors.NotNullViolation: "Give that column a default if it is yours, or drop its NOT NULL",
    errors.IntegrityError: "Drop that constraint",
    errors.ProgramLimitExceeded: "Replace that index with one on a hash or a prefix of the value",
    errors.InsufficientPrivilege: (
        "The mirror's role needs CREATE and TEMPORARY on the database, and must own its tables. "
        "Grant what it lacks"
    ),
    errors.DiskFull: "Free some space on the server",
    errors.LockNotAvailable: "Another transaction has locked a row or a table: let it end",
}
REMEDIES_BY_TEXT = {
    "hot standby": "Name the primary in the URL, or all servers with commas between them",
    "statement pooling": "Put the pooler in transaction or session mode",
    "replica identity": "Give that table REPLICA IDENTITY FULL, or take it out of the publication",
}
"""The remedies for errors whose SQLSTATE is missing, or says too little."""


def explain(error: psycopg.Error, session: Session | None = None) -> str:
    """Describe an error in one line. Call this after the rollback. It does not raise."""
    text = error.diag.message_primary or str(error)
    if blamed := _blamed(error):
        text += f": {blamed}"
    text = " ".join(text.split()).removesuffix(".")
    if remedy := _remedy(error, text, session):
        return f"PostgreSQL: {text}. {remedy}, and the mirror goes on."
    return f"PostgreSQL: {text}."


def _remedy(error: psycopg.Error, text: str, session: Session | None) -> str:
    """Return the most specific remedy that applies, without a final period, or "" if none does."""
    functions = FUNCTION.findall(error.diag.context or "")
    if functions and not isinstance(error, psycopg.OperationalError):
        return (
            f"That happened in the function {functions[-1]}, which runs as the mirror's role unless "
            "it is SECURITY DEFINER. Correct it, or drop the trigger or the index that calls it"
        )
    for words, remedy in REMEDIES_BY_TEXT.items():
        if words in text:
            return remedy
    for kind, remedy in REMEDIES.items():
        if isinstance(error, kind):
            return remedy
    if isinstance(error, psycopg.DataError) and session is not None:
        with suppress(psycopg.Error):
            if suspects := session.value(EXPRESSIONS, quoted(session.schema)):
                return f"One of these cannot take a value of the state: {suspects}. Drop that one"
    return "Drop that" if _blamed(error) else ""


def _blamed(error: psycopg.Error) -> str:
    """Return the error's detail if it names an object, and otherwise "". PostgreSQL calls a view
    `rule _RETURN on view ...`, which is shortened to `view ...`.
    """
    detail = error.diag.message_detail if isinstance(error, BLAMING_AN_OBJECT) else None
    return (detail or "").replace("rule _RETURN on ", "")
