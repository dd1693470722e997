"""What a user does in Chromium with the mouse and the keyboard, and what a page then shows."""

from browsers.chromium import Page


def click(page: Page, selector: str, text: str, count: int = 1) -> None:
    """Click with the mouse on the first such element that contains the text. A `count` of 2 makes it
    the second click of a double click."""
    find = f"[...document.querySelectorAll({selector!r})].find((item) => item.textContent.includes({text!r}))"
    page.wait(f"{find}.scrollIntoView({{block: 'nearest'}}) || true")
    x, y = page.wait(f"(({{x, y}}) => [x + 8, y + 8])({find}.getBoundingClientRect())")
    for kind in ("mousePressed", "mouseReleased"):
        page.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=count)


def press(page: Page, key: str) -> None:
    text = {"Enter": "\r"}.get(key, key if len(key) == 1 else "")
    page.call("Input.dispatchKeyEvent", type="keyDown", key=key, text=text)
    page.call("Input.dispatchKeyEvent", type="keyUp", key=key)


def shows(page: Page, selector: str, text: str) -> None:
    page.wait(f"document.querySelector({selector!r}).textContent.includes({text!r})")


def drag_slider(page: Page, start: float, end: float) -> None:
    """Drag with the mouse between two fractions of the slider's width."""
    box = page.run("document.querySelector('#slider').getBoundingClientRect().toJSON()")
    y = box["y"] + box["height"] / 2
    for kind, at in (("mousePressed", start), ("mouseMoved", end), ("mouseReleased", end)):
        x = box["x"] + 8 + at * (box["width"] - 16)
        page.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)
