"""`leftfold quarantined` takes a key as it lists it, or as `leftfold state` prints it."""

import json
from contextlib import nullcontext

import pytest

from leftfold.actors.system_messages.system_requests import QuarantinedRow
from leftfold.tools.commands import quarantined as command

KEYS = ["ann", "bob", '"bob"', '["west",500]', '["zürich",1]']


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        *((key, [key]) for key in KEYS),
        ('"ann"', ["ann"]),
        ('[\n  "west", 500 ]', ['["west",500]']),
        (r'["z\u00fcrich", 1]', ['["zürich",1]']),
        *((malformed, []) for malformed in ('["west"', '"ann', "")),
    ],
)
def test_a_key_selects_at_most_one_actor(typed, expected, monkeypatch, capsys):
    rows = [QuarantinedRow(1, key.encode(), "Shop", key, 1, "A107", "") for key in KEYS]
    monkeypatch.setattr(command, "system_client", nullcontext)
    monkeypatch.setattr(command, "_list", lambda _: rows)
    command.quarantined("Shop", typed, connect="unused", json=True)
    listed = json.loads(capsys.readouterr().out)["quarantined"]
    assert [row["key"] for row in listed] == expected
