"""`leftfold transfer` waits for the outcome of the transfer before it reports one."""

import pytest

from leftfold.tools.cli import call
from leftfold.tools.commands import transfer


def listing(leader, term, *, is_linked=True):
    return {"leader": leader, "term": term, "members": [{"id": 2, "linked": is_linked}]}


@pytest.mark.parametrize(
    ("later", "wait_s", "code", "message"),
    [
        ([listing(1, 4), listing(1, 4), listing(2, 5)], 60, 0, "Replica 2 leads, in term 5."),
        ([listing(1, 4), listing(1, 6)], 60, 1, "did not take over; replica 1 still leads."),
        ([listing(1, 4, is_linked=False), listing(2, 5)], 60, 0, "Replica 2 leads, in term 5."),
        ([listing(1, 4, is_linked=False)], -1, 1, "did not take over; replica 1 still leads."),
        ([listing(1, 4)], -1, 1, "did not take over; replica 1 still leads."),
    ],
    ids=["slow", "the old leader wins again", "linked late", "down", "it never happens"],
)
def test_the_outcome_is_awaited(monkeypatch, capsys, later, wait_s, code, message):
    answers = [listing(1, 4), *later]
    monkeypatch.setattr(transfer, "find_leader", lambda addresses: (addresses[0], answers.pop(0)))
    monkeypatch.setattr(transfer, "ask", lambda *_, to: {"from": 1, "to": to, "term": 4})
    monkeypatch.setattr(transfer, "ELECTION_WAIT_S", wait_s)
    monkeypatch.setattr(transfer, "LINK_WAIT_S", wait_s)

    assert call(["transfer", "2", "--connect", "127.0.0.2:1,127.0.0.3:1"]) == code
    assert message in capsys.readouterr().out
    assert answers == []
