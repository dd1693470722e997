"""Gives tables, columns and fields names that DuckDB can tell apart: it ignores case even in quotes.

If a class has the fields `t` and `T`, the second becomes `T_1`. If an actor has a field `key`,
leftfold's own column of that name becomes `_key`.

No statement may silently read the wrong one of two such names. A statement that writes `T`, a name
of the app's that had to change, is refused. A statement that writes `key`, and so may mean
leftfold's column, gets a note.
"""

from collections.abc import Sequence

from attrs import define, field

from ...runtime.errors import OperatorError
from .statement import Needs

CONSTANTS = frozenset(("null", "true", "false"))
"""The keywords that, without quotes, are read as a value instead of causing a syntax error."""


def _folded(name: str) -> bytes:
    """Fold a name as DuckDB does when it compares names: only ASCII letters have a case."""
    return name.encode().lower()


@define
class Names:
    """One namespace: the tables, the columns of a table, or the fields of a STRUCT."""

    needs: Needs
    """What the user's SQL statement reads, and how it spells the names (statement.py)."""
    notes: list[str]
    """The remarks for the user, to which this adds."""
    _holders: dict[bytes, tuple[str, str]] = field(factory=dict[bytes, tuple[str, str]], init=False)
    """How each name is spelled and what it stands for, by its folded form."""

    def fields(self, names: Sequence[str], owner: str) -> list[str]:
        """The names of a class's fields in SQL. Of `t` and `T`, the later one becomes `T_1`."""
        # First let every field take its own name if it can, so that a field that is really called
        # `T_1` does not lose that name to a renamed `T`.
        for name in names:
            self._take(name, f"{owner}.{name}")
        given: list[str] = []
        for name in names:
            label, new, number = f"{owner}.{name}", name, 0
            while not self._take(new, label):
                number += 1
                new = f"{name}_{number}"
            given.append(new)
            if new != name:
                reads_all_columns = self.needs.columns is None
                self._report(name, label, new, is_refused=True, is_shown=reads_all_columns)
            elif name.lower() in CONSTANTS & self.needs.words and not self.needs.names(name):
                # The statement has the word, but not as a name, so it reads the constant.
                self.notes.append(f'{name} is a constant in SQL. For {label}, write "{name}".')
        return given

    def prefixed(self, name: str, label: str, *, is_ours: bool) -> str:
        """Take a name for a table or for one of leftfold's columns, with as many underscores in
        front as it needs. `label` says what it stands for, and `is_ours` whether leftfold has
        chosen the name, rather than the app.
        """
        new = name
        while not self._take(new, label):
            new = f"_{new}"
        if new != name:
            self._report(name, label, new, is_refused=not is_ours, is_shown=False)
        return new

    def spare(self, name: str, label: str) -> str:
        """Take a name as `prefixed` does, but without a note, since no statement could expect it."""
        while not self._take(name, label):
            name = f"_{name}"
        return name

    def _take(self, name: str, label: str) -> bool:
        """Give a name to `label` if it is free, and return whether `label` holds it now."""
        return self._holders.setdefault(_folded(name), (name, label)) == (name, label)

    def _report(self, name: str, label: str, new: str, *, is_refused: bool, is_shown: bool) -> None:
        """Refuse the statement or add a note, if it may be misled because `name` has become `new`.
        `is_shown` says that the result has the new name even if the statement does not mention it.
        """
        holder_spelling, meaning = self._holders[_folded(name)]
        explanation = f"In SQL, {name} means {meaning}. For {label}, write {new}."
        # Find the ways in which the statement writes the contested name.
        spellings = {each for each in self.needs.spellings if _folded(each) == _folded(name)}
        # If the two names differ in case, the spelling shows which one the statement means.
        if holder_spelling != name:
            if is_refused and name in spellings:
                raise OperatorError(explanation)
            spellings.discard(holder_spelling)
        # A statement that also writes the new name needs no note, since its author knows both.
        if (spellings or is_shown) and not self.needs.names(new):
            self.notes.append(explanation)
