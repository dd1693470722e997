"""The benchmark of the deployment runs, and measures the login that the manual shows."""

import pytest
from documentation.browsers_guide import examples

from leftfold.tools.benchmarks import deployed


def test_its_login_is_the_guides():
    (shown,) = [source for source in examples("python") if source.startswith("# login.py\n")]
    _docstring, _, measured = (deployed.LOADS / "jwt_login.py").read_text().partition("\n\n")

    assert measured == shown.removeprefix("# login.py\n")


@pytest.mark.long
def test_each_front_is_measured_or_named_as_missing(tmp_path, capsys):
    report = deployed.run(deployed.Load(users=2, connections=4, seconds=1), 1, 1, tmp_path)
    deployed.show(report)

    assert (
        report["runs"].keys() == {deployed.LEFTFOLD, deployed.STARLETTE} - report["absent"].keys()
    )
    assert all(min(results.values()) > 0 for (results,) in report["runs"].values())
    assert "Starlette" in capsys.readouterr().out
