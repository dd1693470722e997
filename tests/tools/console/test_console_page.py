"""The console's page in Chromium: from a wrong balance to the guilty line in three clicks."""

from pathlib import Path

from browser import Page, browser
from console_server import console, saved
from planted import rounding

from leftfold.testing import Folded

MARKUP = '<img src="x" onerror="window.injected = true">'


def click(page: Page, selector: str, text: str) -> None:
    """Click with the mouse on the first such element that contains the text."""
    find = f"[...document.querySelectorAll({selector!r})].find((one) => one.textContent.includes({text!r}))"
    page.wait(f"{find}.scrollIntoView({{block: 'nearest'}}) || true")
    x, y = page.wait(f"(({{x, y}}) => [x + 8, y + 8])({find}.getBoundingClientRect())")
    for kind in ("mousePressed", "mouseReleased"):
        page.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)


def press(page: Page, key: str) -> None:
    text = {"Enter": "\r"}.get(key, key if len(key) == 1 else "")
    page.call("Input.dispatchKeyEvent", type="keyDown", key=key, text=text)
    page.call("Input.dispatchKeyEvent", type="keyUp", key=key)


def shows(page: Page, selector: str, text: str) -> None:
    page.wait(f"document.querySelector({selector!r}).textContent.includes({text!r})")


def test_three_clicks_lead_from_a_balance_to_the_guilty_command(tmp_path: Path):
    fold = Folded(rounding.app)
    fold.ask("alice", rounding.Deposit(100))
    fold.ask("alice", rounding.Split(31, "bob", "carol"))
    fold.ask("bob", rounding.Deposit(4))
    fold.ask(MARKUP, rounding.Deposit(1), caller=MARKUP)
    with (
        console(saved(fold, "planted.rounding:app", tmp_path / "data")) as running,
        browser() as tabs,
    ):
        running.indexed()
        page = tabs.open()
        page.call(
            "Emulation.setDeviceMetricsOverride",
            width=1400,
            height=800,
            deviceScaleFactor=1,
            mobile=False,
        )
        page.go(running.url)
        click(page, "#actors .row", "bob")
        click(page, "#fields .row", "cents")
        shows(page, "#detail h2", "Deposit(cents=4)")
        click(page, "#earlier", "Previous change")
        shows(page, "#detail h2", 'Split(cents=31, first="bob", second="carol")')
        shows(page, "#detail .line.ran:nth-child(5)", "half = (command.cents + 1) // 2half = 16")

        click(page, "#copy", "Copy as pytest")
        shows(page, "#test", 'scenario.ask("alice", Split(cents=31')

        # By keyboard: two commands back in time, then another actor.
        for _ in range(2):
            press(page, "[")
        shows(page, "#fields mark", "16")
        page.wait("document.querySelectorAll('#actors .row').length === 3")
        page.run("document.querySelector('#actors .row[aria-current=true]').focus()")
        press(page, "ArrowUp")
        press(page, "Enter")
        shows(page, "#fields mark", "69")
        page.reload()
        shows(page, "#fields mark", "69")

        click(page, "#latest", "Latest")
        press(page, "2")
        click(page, "#steps .row", MARKUP)
        shows(page, "#detail", f"from {MARKUP}")
        press(page, "3")
        page.run(
            "document.querySelector('#statement').value = 'select min(key), sum(cents) from Account'"
        )
        click(page, "#run", "Run")
        shows(page, "#result tr:last-child", f"{MARKUP}106")
        assert page.run("[document.images.length, window.injected]") == [0, None]
        loaded = page.run("performance.getEntriesByType('resource').map((one) => one.name)")
        assert all(name.startswith(running.url) for name in loaded)
        assert page.errors == []
