"""`leftfold work` as a service, whose output is not a terminal."""

import os
import subprocess
import sys

import pytest
from processes.replica import replica, wait_until
from services.external_services import page_module

from leftfold import BlockingClient


@pytest.mark.campaign
def test_what_an_effect_prints_is_in_the_log_while_the_worker_runs(tmp_path):
    app, log = "refunds:app", tmp_path / "worker.log"
    with (
        page_module("effects", "refunds", tmp_path) as refunds,
        replica(tmp_path / "data", app, app_directory=str(tmp_path)) as running,
        BlockingClient(port=running.port) as client,
    ):
        client.at(refunds.Order, "A17").refund(500)
        arguments = "work", app, "--connect", f"127.0.0.1:{running.port}"
        with log.open("wb") as output:
            # A command that is forked from the tests' server would not buffer its output.
            worker = subprocess.Popen(
                [sys.executable, "-m", "leftfold.tools", *arguments],
                cwd=tmp_path,
                env={**os.environ, "PYTHONUNBUFFERED": ""},
                stdout=output,
            )
        try:
            wait_until(lambda: "refunding 500 cents" in log.read_text(), "it is printed")
        finally:
            worker.kill()
            worker.wait()
