"""A query that fails names the line of the app, even if leftfold raised the error."""

import pytest

from leftfold import Actor, App, Folded, query
from leftfold.testing import CommandFailed


class Lamp(Actor[str]):
    watts: int = 0


@query
def misspelled() -> int:
    return Lamp.count(wats=60)


def test_a_refused_lookup_is_reported_at_its_call():
    with pytest.raises(CommandFailed, match=r"no field wats.*\(at test_query_failures.py:15\)"):
        Folded(App(actors=[Lamp])).query(misspelled())
