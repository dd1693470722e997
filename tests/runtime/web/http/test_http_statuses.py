"""An HTTP status never says that a command has failed if it was executed."""

import asyncio

import pytest
from whispers import app

from leftfold.actors.machine.sweeps import EXPIRED_TEXT
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.http_api import Outcome, Problem
from leftfold.runtime.web.http.openapi import COMMAND_FAILURES
from leftfold.runtime.web.process import WebServer


def test_a_retry_whose_reply_has_expired_is_not_a_server_error():
    api = WebServer(WebConfig(app="whispers:app"), app).api
    expired = Outcome(Status.ANSWER_FORGOTTEN, 0, 0, EXPIRED_TEXT)

    with pytest.raises(Problem) as raised:
        asyncio.run(api._respond(1, expired))

    assert (raised.value.status, raised.value.title) == (410, "AnswerForgotten")
    assert "was executed" in COMMAND_FAILURES["410"]
