"""The shortcut for an `int` with bounds accepts what msgspec accepts."""

from typing import Annotated

import msgspec
import pytest

from leftfold.actors.declared.conversion import converter


@pytest.mark.parametrize(
    "bounds",
    [{"ge": 0}, {"gt": 0}, {"le": 0}, {"lt": 0}, {"gt": -2, "le": 1}, {"ge": 0, "multiple_of": 2}],
)
def test_it_agrees_with_msgspec(bounds):
    hint = Annotated[int, msgspec.Meta(**bounds)]
    convert = converter(hint, is_state=False)
    for value in (*range(-3, 4), -(1 << 63), (1 << 63) - 1, True, 1.0):
        try:
            expected = msgspec.convert(value, hint)
        except msgspec.ValidationError:
            with pytest.raises(TypeError, match="does not fit"):
                convert(value)
        else:
            assert convert(value) == expected
