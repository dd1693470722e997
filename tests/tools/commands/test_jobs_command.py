"""What `leftfold jobs --wait` says while a job stands still."""

from types import SimpleNamespace

from attrs import evolve

from leftfold import Job
from leftfold.actors.system_messages.job_requests import JobRow, JobRows
from leftfold.tools.commands import jobs


def test_waiting_names_the_exporter_that_holds_a_job_up_once(capsys, monkeypatch):
    monkeypatch.setattr(jobs, "POLL_S", 0)
    running = JobRow(Job(7, 1, 0, 0, 0, 0, 1, False, 0), "Bet.pay", 0, None, [], "")
    rows = iter([running, running, evolve(running, ended_ns=1)])
    client = SimpleNamespace(query=lambda *_: JobRows([next(rows)], 1, "slow"))

    jobs._wait_for(client, 7)

    assert capsys.readouterr().err.count("until the exporter 'slow' has caught up") == 1
