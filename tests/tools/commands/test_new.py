"""`leftfold new` writes a project whose test passes, and which `leftfold dev` serves as it is."""

import json
import re
import signal
import subprocess
import sys
from urllib.request import Request, urlopen

import pytest
from replica import DEADLINE_S, wait_until

from leftfold.runtime.errors import OperatorError
from leftfold.tools.commands.new import new


def test_the_project_passes_its_test_and_runs_without_arguments(tmp_path):
    project, output = tmp_path / "My-Poll", tmp_path / "output.txt"
    new(project)
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=project, check=True)
    settings = project / "leftfold.toml"
    settings.write_text(settings.read_text().replace("8080", "0"))
    command = [sys.executable, "-P", "-m", "leftfold.tools", "dev", "--port", "0", "--no-console"]
    with output.open("wb") as file:
        dev = subprocess.Popen(command, cwd=project, stdout=file, stderr=file)
    try:
        wait_until(lambda: "http://" in output.read_text() or dev.poll(), "the page is served")
        (url,) = re.findall(r"http://[\d.]+:\d+", output.read_text())
        assert b"lunch" in urlopen(url).read()
        body = json.dumps({"voter": "ann", "choice": "soup"}).encode()
        urlopen(Request(f"{url}/ask/Poll/lunch/vote", body, {"Content-Type": "application/json"}))
        assert json.load(urlopen(f"{url}/query/Poll/lunch/results")) == [["soup", 1]]
    finally:
        dev.send_signal(signal.SIGINT)
        dev.wait(DEADLINE_S)


@pytest.mark.parametrize(
    ("name", "reason"),
    [("2fast", "cannot name"), ("json", "try json-app"), ("taken", "overwrite .*README")],
)
def test_a_bad_name_is_refused_before_anything_is_written(tmp_path, name, reason):
    (tmp_path / "taken").mkdir()
    (tmp_path / "taken/README.md").write_text("mine")
    with pytest.raises(OperatorError, match=reason):
        new(tmp_path / name)
    assert [path.read_text() for path in tmp_path.rglob("*") if path.is_file()] == ["mine"]
