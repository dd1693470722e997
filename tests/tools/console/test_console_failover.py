"""The console beside a cluster: it shows what is committed, and says when that may not be all."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from urllib.error import URLError
from urllib.request import urlopen

import pytest
from browsers.chromium import browser
from browsers.gestures import click, press, shows
from processes.cluster import STEADY, STEADY_FLAGS, cluster
from processes.command import leftfold, start
from processes.console_server import console
from processes.replica import APPS, DEADLINE_S, wait_until
from processes.turns import CLUSTER_TURNS
from shelves import Shelf

from leftfold import BlockingClient
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.replicas.local_cluster import CLUSTER_NAME, Layout, free_ports, leader_of

pytestmark = pytest.mark.campaign

WEB_ANSWERS = """(() => {
  const card = [...live.querySelectorAll(".card")].find((each) => each.textContent.startsWith("Servers"));
  const [headings, web] = card?.querySelector("table").rows ?? [];
  return web && Number(web.cells[[...headings.cells].findIndex((cell) => cell.textContent === "OK")].textContent);
})()"""


@contextmanager
def up(directory, web_port):
    """`leftfold up` with a web server. A replica that is killed stays down."""
    CLUSTER_TURNS.wait()
    options = "--port=0", f"--web={web_port}", "--restart-s=600", *STEADY_FLAGS
    with open(os.devnull, "r+") as nothing:
        process = start(("up", "storeroom:app", "--dir", directory, *options), [nothing] * 3, APPS)
    try:
        wait_until((directory / CLUSTER_NAME).exists, "the cluster's directory")
        yield
    finally:
        process.terminate()
        process.wait(DEADLINE_S)


def test_the_page_is_right_after_the_leader_is_killed(tmp_path):
    directory, (web_port,) = tmp_path / "cluster", free_ports("127.0.0.1", 1)

    def leader():
        return wait_until(lambda: leader_of(Layout.load(directory)), "a leader")

    def run(*arguments):
        done = leftfold(*arguments, "--dir", directory, cwd=APPS)
        assert done.returncode == 0, done.stderr

    def shows_web_requests():
        with suppress(URLError):  # The web server may still be starting.
            urlopen(f"http://127.0.0.1:{web_port}/ask/Bell/door/ring", b"{}", DEADLINE_S).close()
        return page.run(WEB_ANSWERS)

    with up(directory, web_port), browser() as tabs:
        old = leader()
        run("call", "Shelf", "before", "pack", "1")
        with console(directory) as whole, console(directory / f"replica-{old}") as member:
            page, pinned = tabs.open(whole.url), tabs.open(member.url)
            press(page, "4")
            shows(page, "#replica-choice", f"Automatic replica-{old}")

            run("kill", old)
            new = leader()
            run("call", "Shelf", "after", "lend", "1")

            shows(page, "#replica-choice", f"Automatic replica-{new}")
            shows(page, "#live", "Shelf.lend")
            page.wait("live.querySelectorAll('.scale')[1].textContent")  # The commands' latency.
            wait_until(shows_web_requests, "the new leader shows the web server's requests")
            click(page, "#replica-choice button", f"replica-{old} dead")
            page.wait(f"!live.textContent.includes('Shelf.lend') && {WEB_ANSWERS}")

            press(page, "1")
            shows(page, "#actors", "after")
            page.wait(f"problem.hidden && directory.textContent === 'replica-{new}'")
            press(page, "3")
            click(page, "#run", "Run")
            shows(page, "#result", "2 rows")

            shows(pinned, "#problem", f"may be out of date. It is that of replica-{old}: dead")
            shows(pinned, "#problem", f"replica-{new}`")

            press(page, "4")
            click(page, "#replica-choice button", "Automatic")
            run("call", "Mill", "old", "plant")
            shows(page, "#live", "s late; the busiest is Mill.grind")
            run("call", "Mill", "old", "stop")
            assert page.errors == pinned.errors == []


@pytest.mark.long
def test_a_command_is_shown_once_it_is_committed(tmp_path):
    def keys():
        return [row["key"] for row in running.api("actors", at=running.indexed()["steps"])["rows"]]

    with cluster(tmp_path, "shelves:app", **STEADY) as replicas, ThreadPoolExecutor() as pool:
        leader = replicas.leader()
        directory, followers = replicas.path(leader), replicas.replicas.keys() - {leader}
        with BlockingClient(*replicas.serves[leader], deadline_s=DEADLINE_S) as client:
            client.ask("first", Shelf.pack(1))
            for follower in followers:
                replicas.pause(follower)
            reply = pool.submit(client.ask, "second", Shelf.pack(1))
            wait_until(
                lambda: any(b"second" in run for run in open_history(directory).runs(1, 1 << 32)),
                "the leader has stored the command",
            )
            with console(directory) as running:
                assert keys() == ["first"]

                for follower in followers:
                    replicas.resume(follower)
                reply.result(DEADLINE_S)
                wait_until(lambda: keys() == ["first", "second"], "the console shows it")
