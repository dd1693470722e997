"""Checks a project that `leftfold new` wrote."""

import json
import re
import signal
import subprocess
from pathlib import Path
from urllib.request import Request, urlopen

from processes.replica import DEADLINE_S, wait_until

LOGIN = {"Authorization": f"Bearer {'0' * 32}.ann"}


def assert_project_works(project: Path, python: str | Path) -> None:
    """Its test passes, and `leftfold dev` serves its page and its actors."""
    subprocess.run([python, "-m", "pytest", "-q"], cwd=project, check=True)
    settings, output = project / "leftfold.toml", project.with_name("output.txt")
    settings.write_text(settings.read_text().replace("8080", "0"))
    command = [python, "-P", "-m", "leftfold.tools", "dev", "--port", "0", "--no-console"]
    with output.open("wb") as file:
        dev = subprocess.Popen(command, cwd=project, stdout=file, stderr=file)
    try:
        wait_until(lambda: "http://" in output.read_text() or dev.poll(), "the page is served")
        (url,) = re.findall(r"http://[\d.]+:\d+", output.read_text())
        assert b"lunch" in urlopen(url).read()
        urlopen(Request(f"{url}/ask/Poll/lunch/vote", b'{"choice": "soup"}', LOGIN))
        results = json.load(urlopen(f"{url}/query/Poll/lunch/results"))
        assert results == [{"choice": "soup", "votes": 1}]
    finally:
        dev.send_signal(signal.SIGINT)
        dev.wait(DEADLINE_S)
