"""A column of messages has the JSON that each of them has alone."""

from datetime import datetime

import pytest
from samples.edge_values import SAMPLES, nestings

from leftfold import Actor, App, command
from leftfold.actors.codec.json_values import to_plain
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.testing import Folded
from leftfold.tools.history.decoding import fields_of
from leftfold.tools.sql.message_json import json_column, json_of


def app_that_echoes(hint):
    def echo(self, value, also):
        return value

    echo.__annotations__ = {"value": hint, "also": int | None, "return": hint}
    echo.__qualname__ = "Echo.echo"

    class Echo(Actor[str]):
        vars()["echo"] = command(echo)

    return Folded(App(actors=[Echo], name="echo")).machine.app, Echo


def test_an_argument_has_the_offset_with_which_it_was_sent():
    app, Echo = app_that_echoes(datetime)
    id, body = app.encode(Echo.echo(datetime.fromisoformat("2027-01-09T00:30:00+02:00"), 1))

    (text,) = json_column(app, [id], [body], are_commands=True)

    assert text == b'{"value":"2027-01-09T00:30:00+02:00","also":1}'


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: sample.name)
def test_every_type_in_every_other(sample, monkeypatch):
    for hint, value in nestings(sample):
        app, Echo = app_that_echoes(hint)
        monkeypatch.setattr(RUNNING_ENTRY, "sorts_sets", True)
        calls = [Echo.echo(value, also) for also in (None, 1)]
        ids, bodies = map(list, zip(*map(app.encode, calls), strict=True))

        assert json_column(app, ids, bodies, are_commands=True) == [
            json_of(fields_of(app.decode(ids[0], body))) for body in bodies
        ], hint
        for reply in app.commands[ids[0]].replies.keys() - {type(None)}:
            id, body = app.encode(reply(value))
            expected = json_of(to_plain(app.decode(id, body)))
            assert json_column(app, [id, 0, id], [body, b"", body]) == [expected, None, expected]
