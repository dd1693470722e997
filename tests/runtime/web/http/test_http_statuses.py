"""An HTTP status never says that a command has failed if it was executed."""

import asyncio

import pytest
from whispers import Count, app

from leftfold.actors.machine.sweeps import EXPIRED_TEXT
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.client.errors import failure
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.http_api import Outcome, Problem
from leftfold.runtime.web.http.openapi import COMMAND_FAILURES
from leftfold.runtime.web.messages import exposure
from leftfold.runtime.web.process import WebServer


def test_a_retry_whose_reply_has_expired_is_not_a_server_error():
    api = WebServer(WebConfig(app="whispers:app"), app).api
    expired = Outcome(Status.ANSWER_FORGOTTEN, 0, 0, EXPIRED_TEXT)

    with pytest.raises(Problem) as raised:
        asyncio.run(api._respond(1, expired))

    assert (raised.value.status, raised.value.title) == (410, "AnswerForgotten")
    assert "was executed" in COMMAND_FAILURES["410"]


def problem_for(outcome):
    server = WebServer(WebConfig(app="whispers:app"), app)
    server.replies.checked(1)
    with pytest.raises(Problem) as raised:
        asyncio.run(server.api._respond(1, outcome))
    return raised.value


@pytest.mark.later_cases_long
@pytest.mark.parametrize("status", [*(set(Status) - {Status.OK, Status.REJECTED}), 99])
def test_each_failure_says_what_a_python_client_is_told(status):
    applied = failure(status, b"why", 1, 0).applied
    problem = problem_for(Outcome(status, 0, 0, b"why"))

    assert {410: True, 502: True, 504: None}.get(problem.status, False) is applied


def test_a_reply_that_is_too_large_says_that_its_command_was_executed():
    problem = problem_for(Outcome(Status.REPLY_TOO_LARGE, 0, 0, b"the reply has 300000 bytes"))

    assert (problem.status, problem.title) == (502, "ReplyTooLarge")
    assert "was executed" in problem.detail


def test_a_reply_that_has_no_json_says_so_too(monkeypatch):
    monkeypatch.setattr(exposure, "encode_for_clients", lambda *_: 1 / 0)
    id, body = app.encode(Count(1, "ann"))

    assert problem_for(Outcome(Status.OK, id, app.versions.get(id, 0), body)).status == 502
