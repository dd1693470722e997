"""The model of access knows which cluster a page's requests are meant for, if the page is logged out
during a restore. Few seeds draw such a history."""

from math import inf

import pytest
from access_model import steps
from access_model.histories import open_stage
from access_model.judge import Disagreement
from access_model.pages import Page
from access_model.stage import ROOMS, USERS

pytestmark = pytest.mark.campaign


@pytest.fixture
def stage():
    with open_stage(0) as stage:
        stage.manage(None, "appoint", names=list(USERS))
        for room in ROOMS:
            stage.manage(room, "manage", names=list(USERS))
        with stage.disruption():
            stage.start_web_server(0)
            stage.wait_for_web_server()
        stage.back_up()
        yield stage


def log_in(stage, visitor):
    visitor.login = stage.logins.log_in(visitor.login.caller)
    visitor.login.expires_s = inf


def send_across_restore(stage, *, is_welcomed_before):
    """Return a command that waits for its user's next login, which follows a restore."""
    visitor = stage.visitors[0]
    log_in(stage, visitor)
    visitor.login.expires_s = stage.cluster.now_s + is_welcomed_before
    page = Page(stage, visitor, stage.new_session())
    stage.pages.append(page)
    stage.cluster.run_until(lambda: page.is_closed)
    room = next(room for room in ROOMS if stage.judge.world.may_call(page.login, room, "say"))
    command = page.request("command", room, "say")

    steps.restore(stage)
    log_in(stage, visitor)
    page.connect()
    stage.settle()
    return command


@pytest.mark.parametrize("is_welcomed_before", [False, True])
def test_a_command_runs_only_if_its_page_never_knew_the_former_cluster(stage, is_welcomed_before):
    command = send_across_restore(stage, is_welcomed_before=is_welcomed_before)

    assert stage.judge.has_run(command) != is_welcomed_before


def test_the_model_notices_a_page_that_keeps_its_commands_for_another_cluster(stage, monkeypatch):
    monkeypatch.setattr(Page, "_follow_restore", Page._begin)

    with pytest.raises(Disagreement, match="a command for the former cluster ran"):
        send_across_restore(stage, is_welcomed_before=True)
