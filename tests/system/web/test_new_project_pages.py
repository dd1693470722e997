"""The pages that `leftfold new` writes, in real browsers: logins, presence and failures."""

import json
import re
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from browsers.chromium import browser, stopped
from browsers.firefox import firefox
from processes.cluster import cluster
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import web_server

from leftfold.tools.commands.new import new
from leftfold.tools.replicas.local_cluster import free_ports

pytestmark = pytest.mark.campaign

APP = "lunch:app"
OUTAGE_S = 10
WATCHER = """window.drawn = new Set();
new MutationObserver(() => {
  const user = sessionStorage.user ?? sessionStorage.token?.split(".")[1];
  for (const note of document.querySelectorAll("#notes li")) drawn.add(`${user} ${me.textContent} ${note.textContent}`);
}).observe(document.body, { subtree: true, childList: true, characterData: true }); null"""
"""Records each note that is drawn, with who has logged in and whom the page names."""


def submit(page, form, text):
    page.wait(f"document.querySelector('#{form} button:enabled')?.checkVisibility()")
    page.run(f"{form}.text.value = {text!r}; {form}.requestSubmit()")


def shows(page, selector, *texts):
    found = f"[...document.querySelectorAll({selector!r})].map(each => each.textContent)"
    page.wait(f"{found}.join('|') === {'|'.join(texts)!r}")


def change_users(page):
    """Ann and Bob take turns on one page."""
    shows(page, "#status", "Live")
    page.run(WATCHER)
    for user, choice in (("ann", "soup"), ("bob", "pizza")):
        submit(page, "login", user)
        page.wait("document.activeElement.form?.id === 'vote'")
        submit(page, "note", f"of {user}")
        submit(page, "vote", choice)
        shows(page, "#me, #notes li", user, f"of {user}")
        shows(page, "#people li", user)
        page.run("logout.click()")
        shows(page, "#me, #notes li, #status", "Live", "")
    shows(page, "#results button", "soup", "pizza")
    submit(page, "login", "ann")
    shows(page, "#notes li", "of ann")


def assert_nothing_was_mixed_up(page):
    assert {*page.run("[...drawn]")} == {"ann ann of ann", "bob bob of bob"}
    # Firefox also reports each WebSocket that is closed before it has opened.
    assert [error for error in page.errors if "ws://" not in error] == []


@pytest.mark.long
def test_the_plain_page_logs_users_in_and_out(tmp_path):
    new(project := tmp_path / "lunch")
    with (
        replica(tmp_path / "data", APP, app_directory=str(project)) as running,
        web_server(
            tmp_path, f"127.0.0.1:{running.port}", "--grace-s", "1", app=APP, cwd=project
        ) as web,
        browser() as chromium,
    ):
        page = chromium.open(web.url)
        change_users(page)
        port = running.port
        running.end()
        shows(page, "#status", "Connecting…")

        # This release changes no message, so the page keeps its connection.
        assert page.run("outdated.hidden")
        replace(project / "lunch.py", "<= 40", "<= 41")
        with replica(tmp_path / "data", APP, app_directory=str(project), port=port):
            page.wait("!outdated.hidden")

        assert_nothing_was_mixed_up(page)


@pytest.fixture(scope="module")
def react_project(tmp_path_factory):
    project = tmp_path_factory.mktemp("react") / "lunch"
    new(project, react=True)
    if not shutil.which("npm"):
        pytest.skip("needs npm")
    options = "--no-audit", "--no-fund", "--ignore-scripts", "--prefer-offline", "--fetch-retries=0"
    install = ["npm", "install", *options]
    installed = subprocess.run(install, cwd=project, capture_output=True, text=True, check=False)
    if re.search(r"code (E[A-Z_]*(CONN|NOTFOUND|AI_AGAIN|TIMEDOUT)|E[45]0\d)", installed.stderr):
        pytest.skip(f"needs the npm registry: {installed.stderr[-200:]}")
    assert installed.returncode == 0, installed.stderr
    replace(project / "token-service.js", "LIFETIME_S = 300", "LIFETIME_S = 8")
    return project


def replace(file, pattern, text):
    changed, count = re.subn(pattern, text, file.read_text())
    assert count == 1
    file.write_text(changed)


@pytest.mark.long
def test_the_react_project_passes_its_tests_and_its_type_check(react_project):
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=react_project, check=True)
    subprocess.run(["npm", "run", "build"], cwd=react_project, check=True)

    assert "<title>lunch</title>" in (react_project / "dist/index.html").read_text()


@contextmanager
def vite(project, web, log):
    """The development server, under which StrictMode runs each effect twice."""
    (project / "leftfold-data").mkdir(exist_ok=True)
    (project / "leftfold-data/web-port").write_text(str(web.port))
    (port,) = free_ports("127.0.0.1", 1)
    command = ["node_modules/.bin/vite", "--host", "127.0.0.1", "--port", str(port), "--strictPort"]
    with log.open("wb") as output:
        streams = {"stdin": subprocess.PIPE, "stdout": output, "stderr": output}
        with subprocess.Popen(command, cwd=project, **streams) as process:
            try:
                wait_until(lambda: "ready in" in log.read_text(), "Vite is ready", log.read_text)
                yield f"http://127.0.0.1:{port}"
            finally:
                process.terminate()


@pytest.mark.long
@pytest.mark.parametrize("launch", [browser, firefox], ids=["chromium", "firefox"])
def test_the_react_page_survives_every_failure(react_project, tmp_path, launch):
    def people():
        with urlopen(f"{url}/token?user=cy", timeout=DEADLINE_S) as token:
            headers = {"Authorization": f"Bearer {token.read().decode()}"}
        with urlopen(Request(f"{web.url}/query/Poll/lunch/people", None, headers)) as answer:
            return json.load(answer)

    with cluster(tmp_path / "cluster", APP, app_directory=str(react_project)) as replicas:
        addresses = ",".join(f"{host}:{port}" for host, port in replicas.addresses)
        options = "--grace-s", "1", "--silence-s", "3"
        with (
            web_server(tmp_path, addresses, *options, app=APP, cwd=react_project) as web,
            vite(react_project, web, tmp_path / "vite.log") as url,
            launch() as running,
        ):
            page = running.open()
            page.go(url)
            change_users(page)
            with pytest.raises(HTTPError, match="403") as refusal:
                urlopen(f"{url}/@fs{react_project}/lunch.py")
            refusal.value.close()

            # The token expires during the outage, and the vote waits for its end.
            secret, ends_s = react_project / ".token-secret", time.monotonic() + OUTAGE_S
            away = secret.rename(tmp_path / "away")
            shows(page, "#status", "Connecting…")
            submit(page, "vote", "salad")
            time.sleep(max(0, ends_s - time.monotonic()))
            away.rename(secret)
            shows(page, "#status, #results button, #people li", "Live", "salad", "pizza", "ann")

            with stopped(running.pid):
                wait_until(lambda: people() == [], "the frozen page has left")
            wait_until(lambda: people() == ["ann"], "it has entered again")

            replicas.kill(replicas.leader())
            submit(page, "note", "of ann")
            shows(page, "#notes li", "of ann", "of ann")
            page.run("logout.click()")
            submit(page, "login", "bob")
            shows(page, "#status, #people li, #notes li", "Live", "bob", "of bob")

            assert_nothing_was_mixed_up(page)
