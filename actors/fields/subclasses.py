"""Decides how a subclass of a declared record is stored in a field that names only its base."""

from ..checks.notices.refusals import on_trial
from ..errors import DefinitionError
from ..protocol.rules import GRAPHS_KEPT, code_of_a_log
from .annotations import hints_of
from .field_rules import check_types
from .undeclared_hints import is_undeclared_record, other_attributes


def is_declared_subclass(cls: type) -> bool:
    """Return whether a subclass's fields are checked as those of a declared record are. If not, it
    is a plain class.

    This raises no error, since the app may never store an instance. The answer is the same for new
    code and for code that is replayed from a log.
    """
    try:
        with code_of_a_log(GRAPHS_KEPT), on_trial():
            if other_attributes(cls) or is_undeclared_record(cls, hints_of):
                return False
            check_types(cls, is_last_try=True, is_state=True)
    except DefinitionError, NameError:
        return False
    return True
