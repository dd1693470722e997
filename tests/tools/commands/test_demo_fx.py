"""`leftfold demo --fx` in a real browser, including killing the leader from the page."""

import subprocess
import sys

import pytest
from browsers.chromium import browser
from fix_engines.clock import wait_for_open_venue
from processes.replica import DEADLINE_S, wait_until
from processes.turns import CLUSTER_TURNS


def buy(page) -> str:
    """Waits for the answer, since many orders in flight would use up the credit."""
    page.wait("answer.value = '', document.querySelector('#tiles .buy:enabled').click(), true")
    return page.wait("answer.value")


@pytest.mark.long
def test_a_user_deals_and_the_sessions_survive_the_leader(tmp_path):
    CLUSTER_TURNS.wait()
    wait_for_open_venue()
    command = (sys.executable, "-P", "-m", "leftfold.tools", "demo", "--fx", "--port", "0")
    keep = ("--keep", tmp_path / "demo")
    with subprocess.Popen([*command, *keep], stdout=subprocess.PIPE, text=True) as demo:
        try:
            url = demo.stdout.readline().split()[-1]
            with browser() as chromium:
                page = chromium.open(url)
                page.wait("document.querySelectorAll('#sessions .buy').length === 6")
                page.wait("document.querySelectorAll('#trades tr').length > 1")
                wait_until(lambda: buy(page).startswith("Bought"), "a price that has not moved")
                page.wait("credit.textContent.includes('YOU') && !kill.disabled")

                page.run("kill.click()")

                page.wait("story.textContent.includes('took over')")
                assert "6 of 6 FIX sessions stayed connected" in page.run("story.textContent")
                page.emulate_phone(375, 667)
                page.wait("innerHeight === 667")
                assert page.run("document.documentElement.scrollWidth <= 375")
                assert page.errors == []
            demo.terminate()
            assert demo.wait(DEADLINE_S) == 0
        finally:
            demo.kill()
    assert "Traceback" not in (tmp_path / "demo/cluster/output.txt").read_text()
