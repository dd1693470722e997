"""Runs the page and the scripts of docs/guides/browsers.md in Chromium. test_npm_package.py runs
the guide's React component."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from browsers.chromium import Browser, browser
from documentation.browsers_guide import examples, lamps, save_files
from services.identity_provider import identity_provider


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as running:
        yield running


@pytest.mark.campaign
def test_the_page_bids_on_a_lamp(chromium: Browser, tmp_path: Path) -> None:
    save_files(tmp_path)
    with lamps(tmp_path) as server:
        page = chromium.open(server.url)
        for cents in (0, 100):
            page.wait(f"price.value === '{cents}'")
            page.run("bid.click()")
        page.wait("price.value === '200' && news.textContent === 'a guest bid 200'")

        optimistic, _, paginated, *_ = examples("js")
        page.run(
            f"""(async () => {{
              const lamp = (await import("/leftfold.js")).connect().Lot("lamp");
              window.list = document.createElement("p");
              {optimistic} {paginated}
            }})()"""
        )
        page.wait("price.value === '900' && list.textContent === 'Highest: 900'")

        assert page.errors == []
        chromium.close(page)


@pytest.mark.campaign
def test_a_user_logs_in_with_a_token_and_withdraws_by_leaving(
    chromium: Browser, tmp_path: Path
) -> None:
    *_, presence, login = examples("js")
    save_files(tmp_path)
    (tmp_path / "pages/blank.html").write_text("<!doctype html>")
    with (
        identity_provider(tmp_path / "login.py") as provider,
        lamps(tmp_path, "--caller", "login:who", "--grace-s", "1") as server,
    ):
        pages = {}
        for cents, user in ((100, "bob"), (200, "ann")):
            (tmp_path / "pages/token").write_text(provider.token(sub=user))
            pages[user] = chromium.open(f"{server.url}/blank.html")
            caller = pages[user].run(
                f"""(async () => {{
                  const {{ connect }} = await import("/leftfold.js");
                  {login}
                  await app.Lot("lamp").ask("bid", {{ cents: {cents} }});
                  app.Lot("lamp").live("price", {{}}, cents => {{ window.price = cents; }});
                  window.app = app;
                  return app.caller;
                }})()"""
            )
            assert caller == user
        pages["bob"].wait("window.price === 200")
        assert (
            pages["ann"].run(
                f"(async () => {{ {presence} await app.Lot('lamp').ask('watch'); return typeof stop; }})()"
            )
            == "function"
        )
        chromium.close(pages["ann"])

        pages["bob"].wait("window.price === 100")
        chromium.close(pages["bob"])


@pytest.mark.campaign
def test_the_chat_grows_and_shows_what_is_pending(chromium: Browser, tmp_path: Path) -> None:
    _, pending, _, growing, *_ = examples("js")
    save_files(tmp_path)
    (tmp_path / "pages/chat.html").write_text(
        f"""<!doctype html><pre id="list"></pre><button id="more"></button><p id="sending"></p>
        <script type="module">
          import {{ connect }} from "/leftfold.js";
          {pending} {growing}
          window.say = count => {{ while (count--) general.ask("say", {{ text: "hi" }}); }};
          window.lines = () => list.textContent.split("\\n").length;
          window.warns = () => !dispatchEvent(new Event("beforeunload", {{ cancelable: true }}));
        </script>"""
    )
    with lamps(tmp_path, app="chat:app") as server:
        page = chromium.open(f"{server.url}/chat.html")
        assert page.run("say(30); Promise.resolve().then().then(() => warns() && !sending.hidden)")
        page.wait("sending.hidden && !warns()")
        page.reload()
        page.wait("lines() === 20 && !more.hidden")
        page.run("say(15)")
        page.wait("lines() === 35")
        page.run("more.click()")
        page.wait("lines() === 45 && more.hidden")

        assert page.errors == []
        chromium.close(page)
