"""An app of 0.10.0 without any option is upgraded, although its log has a release and an unguarded
method that are no longer accepted."""

import json
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from lossy_store import LAST, NAME, project, run, serving
from processes.command import leftfold
from processes.replica import DEADLINE_S
from processes.web_server import web_server
from stores import HERE, unpack

from leftfold.actors.protocol.rules import NEWEST

ANN = "Customer", "ann"
AFTER_THE_LOSS = {"invoices": [{"net": 100, "total": 125}]}
GUARDED = LAST.replace("web=True", 'web=True, allow="anyone"').replace('"last"', '"guarded"')
GUARDED = GUARDED.replace("[Customer])", "[Customer], scratch=[])")
"""After the changelog's steps."""


def status_for_a_guest(running, data):
    address, code = f"127.0.0.1:{running.port}", project(data, GUARDED)
    with web_server(data.parent, address, app=NAME, cwd=code) as web:
        try:
            with urlopen(f"{web.url}/query/Customer/ann/edition", timeout=DEADLINE_S) as response:
                return response.status
        except HTTPError as error:
            with error:
                return error.code


def check(running, edition):
    assert edition in run(running, "call", *ANN, "edition")
    assert json.loads(run(running, "state", *ANN))["state"] == AFTER_THE_LOSS
    assert json.loads(run(running, "upgrade", "--json"))["rules"] == NEWEST


@pytest.mark.campaign
def test_it_replays_without_a_snapshot_rolls_back_and_is_strict_from_then_on(tmp_path):
    data = tmp_path / "replica"
    unpack(HERE / "529cadd", "lossy", "killed", data)
    assert not any(data.rglob("*.lfs"))

    checked = leftfold("upgrade", "--check", NAME, "--dir", data, cwd=project(data, LAST))
    assert checked.returncode == 1 and "Customer.edition has no guard" in checked.stdout

    with serving(data, GUARDED) as running:
        check(running, "guarded")
        assert status_for_a_guest(running, data) == 200
        run(running, "upgrade", "--back")
        check(running, "last")
        assert status_for_a_guest(running, data) == 403

    with serving(data, GUARDED.replace("125", "130")) as running:
        assert "Invoice.total would change when it is loaded" in running.output()
        check(running, "last")
