"""Users who come and go, in a real browser and over HTTP: logouts, guests, guards and presence."""

import json
import os
import signal
import time
from contextlib import ExitStack
from urllib.error import HTTPError
from urllib.request import Request, urlopen
from uuid import UUID

import pytest
from browsers.chromium import browser, stopped
from processes.pauses import pause
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import plain_browser, web_server

pytestmark = pytest.mark.campaign

APP = "lounge:app"
PAGE = """<!doctype html><title>lounge</title><script type="module">
import { connect } from "./leftfold.js";
window.connect = connect;
window.until = async condition => { while (!await condition()) await new Promise(done => setTimeout(done, 5)); };
window.reaches = (app, wanted) => new Promise(done => app.status(state => state === wanted && done()));
window.outcome = promise => promise.catch(error => error.name);
</script>"""
OPTIONS = (
    *("--caller", "lounge:who", "--grace-s", "2", "--private-openapi"),
    *("--caller-connections", "3", "--caller-actors", "4"),
)


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    path = tmp_path_factory.mktemp("users")
    (path / "index.html").write_text(PAGE)
    return path


@pytest.fixture(scope="module")
def running(directory):
    with replica(directory / "data", APP) as started:
        yield started


def serving(directory, running, *options):
    address = f"127.0.0.1:{running.port}"
    return web_server(directory, address, "--static", str(directory), *options, app=APP)


@pytest.fixture(scope="module")
def server(directory, running):
    with serving(directory, running, *OPTIONS) as web:
        yield web


@pytest.fixture(scope="module")
def chromium():
    with browser() as started:
        yield started


@pytest.fixture
def page(chromium, server):
    opened = chromium.open(server.url)
    yield opened
    assert opened.errors == []
    chromium.close(opened)


def run(page, body):
    return page.run(f"(async () => {{ {body} }})()")


def call(server, token, path, body=None, **headers):
    data = None if body is None else json.dumps(body).encode()
    request = Request(server.url + path, data, {"Authorization": f"Bearer {token}", **headers})
    try:
        with urlopen(request, timeout=DEADLINE_S) as response:
            return response.status, json.load(response)
    except HTTPError as error:
        with error:
            return error.code, json.load(error)["detail"]


def history(server, key):
    """Who entered and left a lounge. It is empty until the first command creates that lounge."""
    status, answer = call(server, "guest", f"/query/Lounge/{key}/seen")
    if (status, answer) == (404, f"there is no Lounge {key!r}"):
        return ""
    assert status == 200, answer
    return answer


# Logging in and out


@pytest.mark.long
def test_a_page_logs_in_and_out_and_drops_the_previous_users_data_at_once(page, server):
    for user in ("ann", "bob"):
        call(server, user, f"/ask/Locker/{user}/put", {"text": f"of {user}"})
    steps = run(
        page,
        """let token = null, shown, events = [];
        const app = connect({ token: () => token }), steps = [];
        await reaches(app, "lost");
        app.live("mine", {}, text => { shown = text; });
        app.Locker.on("Noted", ({ text }) => events.push(text), { last: 9, reset: () => { events = []; } });
        steps.push([app.isLoggedOut, await outcome(app.query("mine"))]);
        for (token of ["ann", null, "bob", "ann"]) {
          app.renew();
          const atOnce = [shown ?? null, events.length, app.caller];
          await until(() => (token ? shown && events.length : app.isLoggedOut));
          steps.push([...atOnce, shown, events.join(), app.caller]);
        }
        return steps""",
    )

    assert steps == [
        [True, "Disconnected"],
        [None, 0, None, "of ann", "of ann", "ann"],
        [None, 0, None, None, "", None],
        [None, 0, None, "of bob", "of bob", "bob"],
        [None, 0, None, "of ann", "of ann", "ann"],
    ]


def test_a_page_recovers_from_an_outage_of_its_token_service(page):
    caller, errors = run(
        page,
        """const answers = [() => "<h1>503</h1>", () => fetch("/missing").then(got => got.json()), () => null];
        const app = connect({ token: () => (answers.shift() ?? (() => "cy"))() }), errors = [];
        await new Promise(done => app.live("mine", {}, done, { error: ({ name }) => errors.push(name) }));
        await app.Locker("cy").ask("put", { text: "back" });
        return [app.caller, errors]""",
    )

    assert (caller, errors) == ("cy", ["Disconnected"])


@pytest.mark.long
@pytest.mark.parametrize(
    "before",
    [
        "const old = connect({ token: 'dee' }); await reaches(old, 'live'); old.close(); window.app = connect({ token: 'dee' })",
        "const old = connect({ token: 'dee' }); window.app = connect({ token: 'dee' }); await reaches(old, 'live'); old.close()",
    ],
    ids=["one after the other", "overlapping"],
)
def test_a_reload_resends_commands_however_often_the_page_connects(page, running, before):
    run(page, f"{before}; await app.Locker('dee').ask('put', {{ text: 'first' }})")
    pause(running.pid("gateway"))
    try:
        page.run(
            "app.Locker('dee').ask('put', { text: 'last' }); new Promise(go => setTimeout(go))"
        )
        page.reload()
    finally:
        os.kill(running.pid("gateway"), signal.SIGCONT)

    assert run(
        page,
        """connect({ token: "dee" }).close();
        return new Promise(done => connect({ token: "dee", resumed: (...outcome) => done(outcome.slice(0, 3)) }))""",
    ) == ["put", None, None]


# Guards, guests and options


def test_a_stranger_is_refused_alike_for_any_key_even_without_a_quota(page, server):
    call(server, "fay", "/ask/Locker/fay/put", {"text": "secret"})
    statuses = [call(server, "eve", f"/ask/Lounge/eve{key}/leave", {})[0] for key in range(5)]
    refusals = {
        call(server, "eve", f"/{verb}/Locker/{key}/{name}", body, **headers)[0]
        for key in ("fay", "nobody")
        for verb, name, body in (("ask", "put", {"text": "."}), ("query", "look", None))
        for headers in ({}, {"Idempotency-Key": key})
    }
    names = run(
        page,
        """const app = connect({ token: "eve" });
        return Promise.all(["fay", "nobody"].map(app.Locker).flatMap(locker => [
          locker.ask("put", { text: "." }), locker.query("look"),
          new Promise((draw, error) => locker.live("look", {}, draw, { error })),
        ]).map(outcome))""",
    )

    assert statuses == [200] * 4 + [429]
    assert (refusals, names) == ({403}, ["Forbidden"] * 6)


def test_guests_have_no_name_and_each_has_limits_of_its_own(page, server):
    def greetings(**headers):
        with ExitStack() as stack:
            pages = [plain_browser(server, additional_headers=headers) for _ in range(4)]
            return [stack.enter_context(each).hello("guest")["type"] for each in pages]

    outcomes = run(
        page,
        """const app = connect({ token: "guest" }), lounge = app.Lounge("hall");
        const events = new Promise((take, error) => lounge.on("Noted", take, { error }));
        return [...await Promise.all([app.query("half", { amount: 1 }), lounge.ask("enter"), events].map(outcome)), app.caller]""",
    )

    assert outcomes == ["0.5 0.0", "Forbidden", "Forbidden", None]
    assert call(server, "guest", "/events/Lounge/Noted")[0] == 403
    assert greetings() == ["welcome"] * 4
    assert greetings(Group="office") == ["welcome"] * 3 + ["refused"]


def test_a_uuid_is_a_name_and_the_api_description_needs_a_login(server):
    assert call(server, "7", f"/ask/Locker/{UUID(int=7)}/put", {"text": "."})[0] == 200
    assert [call(server, token, "/openapi.json")[0] for token in ("", "guest", "7")] == [
        401,
        401,
        200,
    ]


def test_a_token_with_the_role_read_sends_no_commands(chromium, directory, running, tmp_path):
    (tmp_path / "tokens").write_text("name=board role=read token=look\nname=a role=client token=do")
    with serving(directory, running, "--token-file", str(tmp_path / "tokens")) as web:
        page = chromium.open(web.url)
        outcomes = run(
            page,
            """const app = connect({ token: "look" }), fields = { amount: 1 };
            return Promise.all([app.ask("spend", fields), app.onLeave("spend", fields), app.query("half", fields)].map(outcome))""",
        )
        chromium.close(page)
        statuses = [
            call(web, token, "/ask/App/spend", {"amount": 1})[0] for token in ("look", "do")
        ]

    assert (outcomes, statuses) == (["Forbidden", "Forbidden", "0.5 0.0"], [403, 200])


def test_nan_reaches_only_a_field_that_asks_for_it(page, server):
    outcomes = run(
        page,
        """const app = connect({ token: "gil" }), amount = NaN;
        return Promise.all([
          app.ask("spend", { amount }), app.onLeave("spend", { amount }), app.query("half", { amount }),
          new Promise((draw, error) => app.live("half", { amount }, draw, { error })),
          app.query("half", { amount: 1, reading: NaN }), app.ask("spend", { amount: 1 }),
        ].map(outcome))""",
    )
    refusal = 400, "`amount` must be a finite number, not nan"

    assert outcomes == [*["BadRequest"] * 4, "0.5 nan", None]
    assert call(server, "gil", "/ask/App/spend", {"amount": "nan"}) == refusal
    assert call(server, "gil", "/query/App/half?amount=NaN") == refusal


# Presence


@pytest.mark.long
def test_a_cancel_function_cancels_only_its_own_registration(page, server):
    run(
        page,
        """const app = connect({ token: "hal" }), lounge = app.Lounge("wills");
        const [first, , third] = await Promise.all(["1", "2", "3"].map(note => lounge.onLeave("leave", { note })));
        await first();
        await third();
        await third();
        app.close()""",
    )

    wait_until(lambda: history(server, "wills") == "-hal2", "the second one runs")


@pytest.mark.long
def test_a_user_is_present_until_the_last_page_leaves(page, server):
    run(
        page,
        """window.tabs = [1, 2, 3].map(() => connect({ token: "ida" }));
        window.seen = () => tabs[2].Lounge("tabs").query("seen");
        await Promise.all(tabs.map(tab => reaches(tab, "live")));
        const enter = tab => tab.Lounge("tabs").presence("enter", "leave");
        enter(tabs[0])();  // As React's StrictMode does.
        window.stops = tabs.map(enter);
        enter(tabs[2])();
        await until(async () => await outcome(seen()) === "+ida +ida +ida");
        stops[0]();
        tabs[1].close();
        // This user leaves no earlier than the second tab.
        const witness = connect({ token: "jo" });
        await witness.Lounge("tabs").onLeave("leave");
        witness.close();
        await until(async () => (await seen()).includes("-"))""",
    )
    assert history(server, "tabs") == "+ida +ida +ida -jo"

    run(page, "stops[2](); await until(async () => (await seen()).endsWith('-ida'))")
    assert history(server, "tabs") == "+ida +ida +ida -jo -ida"


@pytest.mark.long
def test_presence_follows_the_login(page, server):
    run(
        page,
        """let token = "kit";
        const app = connect({ token: () => token }), lounge = app.Lounge("change");
        lounge.presence("enter", "leave");
        await lounge.ask("leave", { note: "?" });
        token = "lou";
        app.renew()""",
    )

    wait_until(lambda: {"-kit", "+lou"} <= {*history(server, "change").split()}, "the change")
    assert sorted(history(server, "change").split()[2:]) == ["+lou", "-kit"]
    assert history(server, "change").startswith("+kit -kit? ")


@pytest.mark.long
def test_a_sleeping_browser_leaves_and_enters_again(directory, running, server):
    options = ("--caller", "lounge:who", "--grace-s", "0.5", "--silence-s", "3")
    with serving(directory, running, *options) as web, browser() as laptop:
        run(
            laptop.open(web.url),
            "connect({ token: 'max' }).Lounge('lid').presence('enter', 'leave')",
        )
        wait_until(lambda: history(server, "lid") == "+max", "the user enters")
        with plain_browser(web) as awake:
            awake.hello("ned")
            with stopped(laptop.pid):
                wait_until(lambda: history(server, "lid").endswith("-max"), "the user leaves")
            wait_until(lambda: history(server, "lid").endswith("+max"), "the user is back")

            awake.send_json(type="sync", index=0)  # It has only answered pings.
            assert awake.text()["type"] == "synced"


@pytest.mark.long
def test_a_stalled_replica_makes_only_disconnected_users_leave(chromium, directory, tmp_path):
    options = ("--caller", "lounge:who", "--grace-s", "3")
    with (
        replica(tmp_path / "data", APP) as running,
        serving(directory, running, *options) as web,
    ):
        page, journal = chromium.open(web.url), running.status()["pids"]["journal"]
        assert history(web, "stall") == ""
        run(
            page,
            """window.users = ["stays", "goes"].map(token => connect({ token }));
            for (const user of users) await user.Lounge("stall").onLeave("leave");
            users[1].close()""",
        )

        os.kill(journal, signal.SIGSTOP)
        time.sleep(6)  # The stall outlasts the grace period.
        os.kill(journal, signal.SIGCONT)

        assert wait_until(lambda: history(web, "stall"), "one user leaves") == "-goes"
        chromium.close(page)


@pytest.mark.long
def test_guests_share_no_idempotency_keys(directory, running):
    def knock(group, key):
        headers = {"Group": group, "Idempotency-Key": key}
        return call(web, "guest", "/ask/Door/front/knock", {}, **headers)

    with serving(directory, running, "--caller", "lounge:who", "--caller-keys", "2") as web:
        assert [knock(group, "1") for group in "aab"] == [(200, 1), (200, 1), (200, 2)]
        assert [knock("a", key)[0] for key in "231"] == [200, 429, 200]
        assert "256 bytes of a command's reply count as one more key" in str(knock("a", "4")[1])
        assert [knock("b", "2")[0], knock("", "1")[0]] == [200, 200]
        headers = {"Idempotency-Key": "1"}
        assert call(web, "visitor", "/ask/Door/front/knock", {}, **headers)[0] == 422


@pytest.mark.long
def test_a_group_of_guests_is_charged_for_the_actors_that_it_addresses(server):
    def knock(group, door):
        return call(server, "guest", f"/ask/Door/{door}/knock", {}, Group=group)[0]

    assert [knock("builders", door) for door in "123451"] == [200] * 4 + [429, 200]
    assert knock("others", "5") == 200
