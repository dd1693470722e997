"""A change of membership is retried only while an earlier one is in its way."""

from unittest import mock

import pytest

from leftfold.raft.membership import CHANGE_PENDING, TEMPORARY_REFUSALS
from leftfold.runtime.errors import OperatorError
from leftfold.tools.replicas import find_leader


def remove_after(*refusals):
    answers = [*map(OperatorError, refusals), {"index": 7}]
    with mock.patch.object(find_leader, "ask", side_effect=answers):
        return find_leader.change_members(("127.0.0.1", 0), operation="remove", id=2)


def test_it_waits_for_an_earlier_change():
    assert remove_after(*TEMPORARY_REFUSALS) == {"index": 7}


def test_it_gives_up_if_that_change_is_stuck(monkeypatch):
    monkeypatch.setattr(find_leader, "CHANGE_WAIT_S", 0)
    with pytest.raises(OperatorError, match="not committed yet"):
        remove_after(CHANGE_PENDING)


def test_a_request_whose_outcome_is_unknown_is_not_repeated():
    with pytest.raises(OperatorError, match="no answer"):
        remove_after("There was no answer.")
