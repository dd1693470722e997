"""The ways in which the manual says that values are written."""

import json
from decimal import Decimal

from attrs import evolve, frozen

from .findings import Wrong


@frozen
class Format:
    bytes_as: tuple = ("hex",)
    is_text: bool = False
    """Whether a number or a nested value may be a string that holds it, as in a CSV cell."""
    is_sql: bool = False
    """A Decimal is a number with its column's places, and a struct's fields go by position."""
    is_jsonb: bool = False
    """PostgreSQL sorts the keys of an object, and has neither NUL nor a negative zero."""
    has_nul: bool = False
    """Whether NUL survives in `jsonb` all the same."""
    is_javascript: bool = False
    """As page.mjs writes it: a Map and a Set are tagged."""
    is_state: bool = False
    """Whether it names the class of each undeclared value that JSON lacks."""
    is_undeclared: bool = False
    """Whether the place is one that no annotation describes."""
    is_for_people: bool = False
    """Whether it may leave out those names."""
    has_computed: bool = False
    """Whether a model has its computed fields, which only the web server adds."""

    def under_any(self):
        """Such values are the same JSON in a column and in a page as anywhere else."""
        if self.is_undeclared:
            return self
        bytes_as = ("base64",) if self.is_javascript else self.bytes_as[:1]
        return evolve(self, bytes_as=bytes_as, is_sql=False, is_undeclared=True)

    @property
    def names_classes(self):
        return self.is_state and self.is_undeclared

    def parsed(self, shown):
        """A list or an object, which may be in a string."""
        return parse_json(shown) if self.is_text and isinstance(shown, str) else shown

    def for_names(self):
        """The format of a dict's keys where they are the names of a JSON object."""
        return evolve(self, is_text=True)


STATE = Format(is_state=True)
REPLIES = Format()
"""As `leftfold call` prints them."""
MESSAGES = Format(bytes_as=("base64",))
JSONB = evolve(MESSAGES, is_jsonb=True)
SQL = Format(bytes_as=("hex", "escaped"), is_text=True, is_sql=True, is_state=True)
MIRROR = Format(is_sql=True, is_jsonb=True, has_nul=True, is_state=True)
HTTP = evolve(MESSAGES, has_computed=True)
JAVASCRIPT = Format(is_javascript=True, has_computed=True)


def parse_json(text):
    """Strict JSON, in which no number is rounded."""

    def refuse(constant):
        raise ValueError(f"{constant} is not JSON")

    try:
        return json.loads(text, parse_float=Decimal, parse_constant=refuse)
    except ValueError as error:
        raise Wrong("invalid JSON", f"{error}: {text[:500]!r}") from None
