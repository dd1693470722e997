"""An HTTP status never says that a command has failed if it was executed."""

import asyncio
from types import SimpleNamespace as Fake

import pytest

from leftfold.actors.machine.sweeps import EXPIRED_TEXT
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.web.http_api import HttpApi, Outcome, Problem
from leftfold.runtime.web.openapi import COMMAND_FAILURES


def test_a_retry_whose_reply_has_expired_is_not_a_server_error():
    server = Fake(calls=None, reason=lambda _, text: text, exposure=Fake(rejection=lambda *_: None))
    expired = Outcome(Status.ANSWER_FORGOTTEN, 0, 0, EXPIRED_TEXT)

    with pytest.raises(Problem) as raised:
        asyncio.run(HttpApi(server)._respond(1, expired))

    assert (raised.value.status, raised.value.title) == (410, "AnswerForgotten")
    assert "was executed" in COMMAND_FAILURES["410"]
