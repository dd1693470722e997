"""The console shows a model's objects, by their identity and their keys."""

import pytest
from browsers.chromium import browser
from browsers.gestures import click, shows
from object_book import Shelf, Venue, app
from processes.console_server import console, save_log
from pydantic import SecretStr

from leftfold import Folded
from leftfold.testing import Scenario
from leftfold.tools.console.object_source import ObjectSource, Unwritable
from leftfold.tools.console.reproduction import AssertingText

pytestmark = pytest.mark.campaign


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    fold = Folded(app)
    venue, shelf = fold.at(Venue, "ACME"), fold.at(Shelf, "s")
    for name, price in ("a", 100), ("b", 101), ("c", 102), ("d", 102):
        venue.offer(name, price, 5)
    for size in 5, 12:
        venue.buy(size)
    venue.label("$ref")
    shelf.grow()
    shelf.share()
    shelf.copy()
    fold.at(Venue, "BIG").offer("o2", 100, 1)
    fold.at(Venue, "BIG").offer_many(3, 300)
    fold.at(Venue, "HUGE").offer_many(1_000, 1_100)
    fold.at(Venue, "HUGE").buy(6)
    fold.at(Venue, "LAMBDA").offer("l", 100, 5)
    fold.at(Venue, "LAMBDA").sort_by_price()
    fold.at(Venue, "LAMBDA").buy(4)
    with console(save_log(fold, "object_book:app", tmp_path_factory.mktemp("log") / "data")) as it:
        it.indexed()
        yield it


def step_of(running, text):
    rows = running.api("steps", at=10**6)["rows"]
    return next(row["step"] for row in rows if text in row["text"])


def plain(path):
    return "/".join(label.partition("\0")[0] for label in path)


def changes(running, text):
    rows = running.api("explain", step=step_of(running, text))["changes"]
    return [
        (plain(row["path"]), row["was"] and row["was"].partition(" {")[0], row["text"])
        for row in rows
    ]


def view(running, *labels, at=10**6, actor="Venue", key="ACME", search=""):
    """Open these labels as the page does, and return the path and the last answer."""
    path, named = [], {"at": at, "actor": actor, "key": key}
    for label in labels:
        rows = running.api("actor", path=path, **named)["rows"]
        path.append(next(row["open"] for row in rows if row["label"] == label))
    return path, running.api("actor", path=path, search=search, **named)


def test_a_dict_is_compared_by_its_keys(running):
    assert sorted(changes(running, "buy(size=5)")) == [
        ("book/levels/100", "[Order #2]", None),
        ("book/orders/a", "Order #2", None),
    ]


def test_removing_the_first_item_of_a_list_is_one_change(running):
    assert sorted(changes(running, "buy(size=12)")) == [
        ("book/levels/101", "[Order #3]", None),
        ("book/levels/102/0", "Order #4", None),
        ("book/orders/b", "Order #3", None),
        ("book/orders/c", "Order #4", None),
        ("book/orders/d/size", "5", "3"),
    ]


def test_a_long_list_of_changes_says_that_it_is_cut_off(running):
    assert running.api("explain", step=step_of(running, "count=300"))["more_changes"]
    assert not running.api("explain", step=step_of(running, "buy(size=5)"))["more_changes"]


@pytest.mark.parametrize(
    ("text", "assertion"),
    [
        ("buy(size=12)", '.book.orders["d"].size == 3'),
        ('offer(name="a"', ".book.orders) == 1"),
        ('offer(name="d"', '.book.orders["d"].side is object_book.SELL'),
        ("copy", ".right.size == 1"),
        ("buy(size=6)", 'given_saved(Venue, "HUGE", SAVED_1)'),
        ("buy(size=4)", '.book.orders["l"].size == 1'),
    ],
)
def test_copy_as_pytest_gives_a_test_that_passes(running, text, assertion):
    source = running.api("pytest", step=step_of(running, text))["source"]
    assert assertion in source and "does not reproduce" not in source
    run_test(source)


def run_test(source):
    names = {}
    exec(source, names)  # noqa: S102
    next(test for name, test in names.items() if name.startswith("test_step"))()


def test_a_saved_actor_holds_no_secret():
    venue = Venue()
    venue.book.offer("a", 100, 5)
    venue.book.orders["a"].note = [("password", SecretStr("hush"))]
    with pytest.raises(Unwritable, match="its secrets"):
        ObjectSource(app, venue, AssertingText(), set()).saved()


def test_a_saved_actor_that_was_cut_off_is_refused():
    text = ObjectSource(app, Venue(), AssertingText(), set()).saved()
    with pytest.raises(ValueError, match="copy the test from the console again"):
        Scenario(app).given_saved(Venue, "ACME", text[:-9])


def test_a_reference_leads_to_its_object_which_shows_who_refers_to_it(running):
    _, order = view(running, "book", "levels", "102", "0")
    assert order["title"] == "Order #5"
    assert {row["label"]: row["text"] for row in order["rows"]}["side"] == "SELL"
    assert sorted(map(plain, order["referrers"])) == ["book/levels/102/0", "book/orders/d"]


def test_the_last_change_follows_an_object_that_has_moved(running):
    path, _ = view(running, "book", "levels", "102", "0")
    named = {"actor": "Venue", "key": "ACME", "path": [*path, "size"]}
    last = running.api("change", at=10**6, **named)
    assert last == {"step": step_of(running, "buy(size=12)"), "was": "5", "text": "3"}
    earlier = running.api("change", at=last["step"] - 1, **named)
    assert earlier == {"step": step_of(running, 'name="d"'), "was": None, "text": "5"}
    inside = running.api("change", at=10**6, **named | {"path": ["book"]})
    assert inside == {"step": last["step"], "is_inside": True}


def test_an_object_in_two_fields_is_one_until_a_copy_replaces_it(running):
    shared = view(running, at=step_of(running, "share"), actor="Shelf", key="s")[1]
    assert [row["text"] for row in shared["rows"]] == ["Box (1) {size: 1}"] * 2
    assert changes(running, "share") == [("right", "Box (2)", "Box (1) {size: 1}")]
    assert changes(running, "copy") == [("right", "Box (1)", "Box (2) {size: 1}")]


def test_a_key_that_looks_like_a_reference_is_shown_as_it_is(running):
    texts = {row["label"]: row["text"] for row in view(running)[1]["rows"]}
    assert texts["labels"] == texts["extras"] == '{$ref: "book"}'
    grid = running.api("actors", at=10**6, actor="Venue")["rows"]
    assert grid[0]["cells"][1:] == [texts["labels"]] * 2


def test_a_search_finds_more_than_the_exact_match(running):
    rows = view(running, "book", "orders", key="BIG", search="o2")[1]["rows"]
    assert rows[0]["label"] == "o2" and len(rows) == 111


def open_fields(page, *labels):
    for label in labels:
        row = f"[...document.querySelectorAll('.field')].find(it => it.querySelector('.dim').textContent === {label!r})"
        page.wait(f"!document.querySelector('[aria-busy=true]') && Boolean({row})")
        page.run(f"{row}.querySelector('.link').click()")


def shows_all(page, selector, texts):
    found = f"[...document.querySelectorAll({selector!r})].map(it => it.textContent)"
    page.wait(f"{found}.sort().join('|') === {'|'.join(sorted(texts))!r}")


def open_command(page, text):
    page.wait("document.querySelector('#app').textContent")  # It moves the buttons.
    click(page, "nav button", "Commands")
    click(page, "#steps .row", text)
    shows(page, "#detail h2", text)


@pytest.mark.long
def test_the_page_lists_real_changes_and_copies_tests_that_run(running):
    with browser() as tabs:
        page = tabs.open(running.url)
        open_command(page, "buy(size=5)")
        paths = ["book \u203a levels \u203a 100", "book \u203a orders \u203a a"]
        shows_all(page, "#detail table td:nth-child(2)", paths)
        for command in "buy(size=5)", "buy(size=6)":
            open_command(page, command)
            click(page, "#copy", "Copy as pytest")
            shows(page, "#test", command)
            run_test(page.run("document.querySelector('#test').textContent"))
        open_command(page, "count=300")
        shows(page, "#detail", "It made more changes than are listed.")
        assert page.errors == []


@pytest.mark.long
def test_the_page_shows_one_object_in_two_fields_and_finds_all_matches(running):
    with browser() as tabs:
        page = tabs.open(running.url)
        open_command(page, "copy")
        shows(page, "#detail table", "rightBox (1) {size: 1} \u2192 Box (2) {size: 1}")
        click(page, "#detail .actions button", "State before")
        click(page, "nav button", "SQL")
        page.run("statement.value = 'select count(*) as boxes from Box'; run.click()")
        shows_all(page, "#result td", ["1"])
        click(page, "nav button", "Actors")
        click(page, "#types button", "Shelf")
        shows(page, "#actors", "left")
        click(page, "#actors .row", "s")
        page.wait("fields.textContent.match(/Box .1. .size: 1./g).length === 2")

        click(page, "#latest", "Latest")
        click(page, "#types button", "Venue")
        click(page, "#actors .row", "BIG")
        open_fields(page, "book", "orders")
        shows(page, "#fields", "of 301 items")
        page.run("document.querySelector('#item-search').focus()")
        page.call("Input.insertText", text="o2")
        names = [f"o{number}" for number in range(2, 303)]
        shows_all(page, ".field .row > .dim", [name for name in names if "o2" in name])
        assert page.errors == []


CONTRAST = """{
  const pen = new OffscreenCanvas(1, 1).getContext("2d");
  const luminance = (color) => {
    pen.fillStyle = color;
    pen.fillRect(0, 0, 1, 1);
    const linear = (byte) => ((byte / 255 + 0.055) / 1.055) ** 2.4;
    const [red, green, blue] = [...pen.getImageData(0, 0, 1, 1).data].map(linear);
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
  };
  const link = document.querySelector("#earlier");
  luminance(getComputedStyle(link).color) / luminance(getComputedStyle(link.parentNode).backgroundColor);
}"""
"""The contrast ratio of the link "Previous change", as WCAG defines it for light text."""


@pytest.mark.long
def test_the_page_opens_an_order_and_follows_it_into_the_past(running):
    with browser() as tabs:
        page = tabs.open()
        page.go(running.url)
        click(page, "#actors .row", "ACME")
        open_fields(page, "book", "levels", "102", "0")
        shows(page, "#object", "Order #5")
        shows(page, "#referrers", "book \u203a orders \u203a d")
        click(page, "#fields .row", "size")
        shows(
            page,
            "#detail .note",
            "book \u203a levels \u203a 102 \u203a 0 \u203a size of Venue ACME from 5 to 3",
        )
        shows(page, "#detail table", "book \u203a orders \u203a c")
        page.run(
            "Object.assign(document.querySelector('#slider'), {value: 2}).oninput({target: document.querySelector('#slider')})"
        )
        shows(page, "#fields", "It does not exist at this position.")
        assert page.errors == []


@pytest.mark.long
def test_the_page_shows_a_slow_search_an_odd_key_and_a_trailing_space(running):
    with browser() as tabs:
        page = tabs.open()
        page.go(running.url)
        page.run("""const send = fetch;
            window.held = Object.fromEntries(
                ["actor", "change", "explain"].map((route) => [`api/${route}`, Promise.withResolvers()]));
            window.fetch = async (url, ...rest) => (await held[url]?.promise, send(url, ...rest));
            null""")
        click(page, "#actors .row", "ACME")
        shows(page, "#fields [role=status]", "Reading the actor")
        page.run("held['api/actor'].resolve()")
        shows(page, "#fields", 'extras{$ref: "book"}')
        click(page, "#fields .row", "extras")
        shows(page, "#searching", "Searching for the last change of extras")
        page.run("held['api/change'].resolve()")
        shows(page, "#detail [role=status]", "Replaying the command")
        page.run("held['api/explain'].resolve()")
        shows(page, "#detail .note", "This command wrote inside extras")
        dark = {"name": "prefers-color-scheme", "value": "dark"}
        page.call("Emulation.setEmulatedMedia", features=[dark])
        page.wait("matchMedia('(prefers-color-scheme: dark)').matches")
        assert page.run(CONTRAST) >= 4.5
        click(page, "nav button", "SQL")
        page.run("statement.value = `select 'a b' as a, 'a b ' as b`; run.click()")
        shows(page, "#result tr:last-child", 'a b"a b "')
        assert page.errors == []
