"""Refuses code that loads, but would not do what it does in plain Python.

The App runs these checks when it is created, except for the code of a log (fields/refusals.py). No
reply depends on them, so they may read the source. They refuse only what is certain.

app_code.py           the app's own functions and classes
constants.py          constants that would be stored as fields
declarations.py       hooks, constructors and defaults that would not take effect
pydantic_features.py  validators, serializers and other features of pydantic that have no effect
inheritance.py        overrides that lose an option or never run, and lookups that miss a subclass
import_values.py      values that are taken from the clock or from randomness at import
caches.py             cached functions that read the state
shared_state.py       handlers that keep state in a class or a global
shared_objects.py     the same for a global object, a closure or a generator of random numbers
lookup_options.py     an option of `find` that reads as a condition on a field
utc_dates.py          schedules in a time zone that take their date from UTC
stored_values.py      defaults that storing would change, and `is` with a stored constant
open_access.py        what pages would get although no guard has offered it
keyword_guards.py     guard functions that return a keyword, such as "owner"
context_uses.py       assignments of the context's times, and hooks that would send something twice
references.py         what the names in a function refer to
writes.py             what a function changes in place
readers.py            whether the app reads a global or a class attribute
"""

from typing import TYPE_CHECKING

from .app_code import AppCode
from .caches import refuse_cached_state
from .constants import refuse_stored_constants
from .context_uses import refuse_context_misuse
from .declarations import refuse_idle_declarations
from .import_values import refuse_import_values
from .inheritance import refuse_misleading_inheritance
from .keyword_guards import refuse_keyword_guards
from .lookup_options import refuse_ambiguous_options
from .open_access import refuse_open_access
from .shared_state import refuse_shared_state
from .stored_values import refuse_changing_values
from .utc_dates import refuse_utc_dates

if TYPE_CHECKING:
    from ..app import App


def refuse_mistakes(app: App) -> None:
    """Run all the checks of this folder."""
    code = AppCode(app)
    refuse_stored_constants(app, code)
    refuse_idle_declarations(app)
    refuse_misleading_inheritance(app, code)
    refuse_import_values(app, code)
    refuse_cached_state(app, code)
    refuse_shared_state(app, code)
    refuse_changing_values(app, code)
    refuse_ambiguous_options(code)
    refuse_utc_dates(code)
    refuse_open_access(app, code)
    refuse_keyword_guards(app)
    refuse_context_misuse(app, code)
