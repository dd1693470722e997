"""`leftfold demo --web` in a real browser, including killing the leader from the page."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest
from browsers.chromium import Page, browser
from processes.replica import DEADLINE_S
from processes.turns import CLUSTER_TURNS


def click_a_price_while_it_changes(page: Page, side: str) -> None:
    """Hold the mouse button down until the row shows another price; the original price is used."""
    page.wait(f"{side}.children[2].matches('.level')")
    x, y = page.run(
        f"""document.activeElement.blur();
        window.row = {side}.children[2];
        row.scrollIntoView({{ block: "center" }});
        window.pressed = null;
        addEventListener("pointerdown", () => {{ pressed = row.lastChild.textContent; }}, {{ once: true }});
        (({{ x, y, width, height }}) => [x + width / 2, y + height / 2])(row.getBoundingClientRect())"""
    )
    mouse = {"x": x, "y": y, "button": "left", "clickCount": 1}
    page.call("Input.dispatchMouseEvent", type="mousePressed", **mouse)
    page.wait("pressed && row.lastChild.textContent !== pressed")
    page.call("Input.dispatchMouseEvent", type="mouseReleased", **mouse)
    page.wait("document.activeElement === quantity")
    assert page.run("price.value") == page.run("pressed")


@pytest.mark.long
def test_a_user_trades_and_kills_the_leader(tmp_path: Path) -> None:
    CLUSTER_TURNS.wait()
    command = (sys.executable, "-P", "-m", "leftfold.tools", "demo", "--web", "--port", "0")
    demo = subprocess.Popen(
        [*command, "--keep", str(tmp_path / "demo")], stdout=subprocess.PIPE, text=True
    )
    try:
        assert demo.stdout is not None
        url = demo.stdout.readline().split()[-1]
        with browser() as chromium:
            page = chromium.open(url)
            page.wait("document.querySelectorAll('#trades tr').length > 3")
            page.wait("document.querySelectorAll('#buys .level').length > 3")
            for side in ("buys", "sells"):
                click_a_price_while_it_changes(page, side)
            page.run("document.activeElement.blur()")
            page.call("Input.dispatchKeyEvent", type="keyDown", key="b", text="b")
            page.wait("answer.textContent.startsWith('Bought')")
            page.wait("!kill.disabled")
            term = page.run("replicas.textContent")
            page.run("kill.click()")
            page.run("document.querySelector('button[value=sell]').click()")
            page.wait("story.textContent.includes('stood still')")
            page.wait("answer.textContent.startsWith('Sold')")
            page.wait("replicas.textContent.includes('dead')")
            page.wait("proof.textContent.startsWith('2 orders of yours')")
            page.wait("!replicas.textContent.includes('dead')")

            assert page.run("replicas.textContent") != term
            assert page.run("document.documentElement.scrollWidth <= innerWidth")
            phone = {"width": 375, "height": 667, "deviceScaleFactor": 1, "mobile": True}
            page.call("Emulation.setDeviceMetricsOverride", **phone)
            page.wait("innerHeight === 667 && kill.getBoundingClientRect().bottom <= innerHeight")
            assert page.errors == []
        demo.send_signal(signal.SIGTERM)
        assert demo.wait(DEADLINE_S) == 0
    finally:
        demo.kill()
        demo.wait(DEADLINE_S)
        if demo.stdout is not None:
            demo.stdout.close()
