"""Finds the file and the line that declare a field, so that an error or a warning can point
there."""

import inspect

from ..app_modules.class_scope import own_annotations
from ..checks.notices.app_warnings import Place, place_of


def declaring_class(cls: type, field: str) -> type:
    """Return the nearest class that annotates a field."""
    return next((base for base in cls.__mro__ if field in own_annotations(base)), cls)


def place_of_field(cls: type, field: str) -> Place:
    """Return the line that declares a field, or that of its class if the source is not
    available."""
    owner = declaring_class(cls, field)
    place = place_of(owner)
    try:
        lines, first = inspect.getsourcelines(owner)
    except OSError, TypeError, SyntaxError:
        return place
    for number, line in enumerate(lines, first):
        if line.partition(":")[0].strip() == field:
            return Place(place.file, number)
    return place
