"""The project of docs/guides/own-routes.md works under `leftfold dev`, and refuses what it should."""

import asyncio
import importlib
import os
import subprocess
import sys
import warnings
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import httpx
import pytest
from attrs import frozen
from browsers.chromium import browser
from documentation.routes_guide import PASSWORD, SECRET, Visitor, deliver, save_project
from imported_modules import imports_undone
from processes.replica import DEADLINE_S, wait_until

from leftfold import ActorFailed, BadRequest, Folded, Forbidden, NoSuchActor, Rejected, Unknown
from leftfold.tools.replicas.local_cluster import free_ports

SERVES = "routes:service serves /auth/, /files/, /hooks/."
ENVIRONMENT = {**os.environ, "PAYMENTS_SECRET": SECRET}
MIB = 1024 * 1024


@frozen
class Site:
    root: object
    url: str
    http: httpx.Client

    @property
    def output(self):
        return self.root.with_suffix(".out").read_text()

    def save(self, name, text, awaited):
        count = self.output.count(awaited)
        (self.root / name).write_text(text)
        wait_until(lambda: self.output.count(awaited) > count, awaited)

    def user(self, name, credits=0):
        visitor = Visitor(self.http, name)
        assert visitor.enter("signup").status_code == 200
        if credits:
            assert deliver(self.http, uuid4().hex, name, credits).status_code == 200
        return visitor

    def stored_files(self):
        return set((self.root / "uploads").iterdir())


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    root = tmp_path_factory.mktemp("vault")
    web_port, routes_port = free_ports("127.0.0.1", 2)
    save_project(root, web_port, routes_port)
    url = f"http://127.0.0.1:{web_port}"
    command = sys.executable, "-P", "-m", "leftfold.tools", "dev", "--port=0", "--no-console"
    with (
        root.with_suffix(".out").open("wb") as output,
        subprocess.Popen(
            command,
            cwd=root,
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        ) as dev,
        httpx.Client(base_url=url, timeout=DEADLINE_S, trust_env=False) as http,
    ):
        site = Site(root, url, http)
        try:
            for line in SERVES, f"For browsers on {url}.":
                wait_until(lambda line=line: line in site.output, line)
            yield site
        finally:
            dev.terminate()
            print(site.output)
        assert dev.wait(DEADLINE_S) == 0
    assert "warning" not in site.output.lower()


@pytest.mark.campaign
def test_one_cookie_serves_both_servers_until_its_logout(site):
    bob = site.user("bob", credits=1)
    id = bob.upload("a.txt", b"hello").json()
    assert bob.files().json() == {id: "a.txt"}

    assert bob.send("POST", "/auth/logout").status_code == 200
    assert bob.files().status_code == bob.send("GET", f"/files/{id}").status_code == 401

    assert bob.enter("login", "a wrong password").status_code == 401
    assert bob.enter("signup", "another password").status_code == 409
    flags = bob.enter("login").headers["Set-Cookie"].split("; ")
    assert {"HttpOnly", "Secure", "SameSite=lax", "Path=/"} < {*flags}
    assert bob.send("GET", f"/files/{id}").content == b"hello"

    segments = (site.root / "leftfold-data/journal").iterdir()
    log = b"".join(segment.read_bytes() for segment in segments)
    assert b"a.txt" in log
    assert PASSWORD.encode() not in log and bob.cookie.partition("=")[2].encode() not in log


@pytest.mark.campaign
def test_bad_logins_are_refused_without_quoting_the_password(site):
    assert Visitor(site.http, "nobody").enter("login").status_code == 401
    assert Visitor(site.http, "service:routes").enter("signup").status_code == 422
    short = Visitor(site.http, "eve").enter("signup", "hunter2")
    assert short.status_code == 422 and "hunter2" not in short.text
    assert Visitor(site.http, "eve").enter("login", "x" * MIB).status_code == 413


@pytest.mark.campaign
def test_only_the_sites_own_pages_can_change_anything(site):
    cat = site.user("cat", credits=1)

    for headers in {}, {"Sec-Fetch-Site": "cross-site"}, {"Sec-Fetch-Site": "same-site"}:
        for route in "signup", "login", "logout":
            assert cat.enter(route, headers=headers).status_code == 403
        assert cat.upload("a", b"", headers=headers).status_code == 403
    assert cat.files().json() == {}


@pytest.mark.campaign
def test_a_payment_needs_a_fresh_signature_and_is_booked_once(site):
    dan, long_ago = site.user("dan"), datetime.now(UTC) - timedelta(hours=1)
    assert deliver(site.http, "p1", "dan", 5, secret="b3RoZXI=").status_code == 401
    assert deliver(site.http, "p2", "dan", 5, at=long_ago).status_code == 401
    assert site.http.post("/hooks/payments", content=b"{}").status_code == 401
    assert deliver(site.http, "p3", "dan", -1).status_code == 422

    with ThreadPoolExecutor() as pool:
        deliveries = pool.map(lambda _: deliver(site.http, "p4", "dan", 1), range(3))
        assert [each.status_code for each in deliveries] == [200] * 3

    before = site.stored_files()
    assert [dan.upload("a", b"").status_code for _ in range(2)] == [200, 409]
    assert len(site.stored_files() - before) == 1


@pytest.mark.campaign
def test_a_file_is_limited_in_size_and_goes_only_to_its_owner(site):
    fay, gus, content = site.user("fay", credits=2), site.user("gus"), os.urandom(10 * MIB)
    before = site.stored_files()
    assert fay.upload("large", iter([content, content])).status_code == 413
    assert Visitor(site.http, "").upload("a", b"").status_code == 401

    id = fay.upload("../\r\nä.html", content).json()
    assert site.stored_files() - before == {site.root / "uploads" / id}
    download = fay.send("GET", f"/files/{id}")
    assert download.content == content
    assert download.headers["Content-Type"] == "application/octet-stream"
    assert download.headers["Content-Disposition"].startswith("attachment;")
    assert gus.send("GET", f"/files/{id}").status_code == 404
    assert fay.send("GET", "/files/login.py").status_code == 422
    assert fay.send("POST", "/ask/Vault/fay/add", json={"id": id, "name": "b"}).status_code == 404


@pytest.mark.long
def test_saving_the_service_restarts_nothing_else(site):
    source, starts = (site.root / "routes.py").read_text(), site.output.count("Ready on")

    site.save("routes.py", f"{source}(", "routes:service could not be imported.")
    assert "SyntaxError" in site.output
    assert site.http.get("/auth/new").status_code == 503
    site.save("routes.py", f"{source}service.get('/auth/new')(lambda: 7)", SERVES)
    assert site.http.get("/auth/new").json() == 7
    assert site.output.count("Ready on") == starts


@pytest.mark.long
def test_saving_a_shared_module_restarts_all_and_keeps_the_logins(site):
    hal, starts = site.user("hal", credits=1), site.output.count("Ready on")

    site.save("login.py", (site.root / "login.py").read_text() + "\n", SERVES)
    id = hal.upload("a", b"").json()
    assert hal.files().json() == {id: "a"}
    assert site.output.count("Ready on") == starts + 1


@pytest.mark.long
def test_the_page_signs_up_and_shows_an_upload(site):
    subprocess.run([sys.executable, "pay.py"], cwd=site.root, env=ENVIRONMENT, check=True)
    with browser() as chromium:
        page = chromium.open(site.url)
        page.wait("login.onsubmit !== null")
        page.run(f"login.user.value = 'ann'; login.password.value = '{PASSWORD}'")
        page.run("document.querySelector('[value=signup]').click()")
        page.wait("fetch('/query/App/my_files').then(response => response.ok)")
        page.run("upload.onchange({ target: { files: [new File(['hello'], '<b>.txt')] } })")
        page.wait("files.textContent === '<b>.txt'")
        assert page.run("fetch(files.querySelector('a').href).then(got => got.text())") == "hello"

        page.run("document.querySelector('[value=logout]').click()")
        page.wait("files.textContent === ''")
        assert page.errors == []


def test_the_actors_limit_guesses_end_sessions_and_get_no_warning(tmp_path, monkeypatch):
    save_project(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    with imports_undone(), warnings.catch_warnings(action="error"):
        vault = importlib.import_module("vault")
        fold = Folded(vault.app)
        user = fold.at(vault.User, "ann", caller=vault.SERVICE)
        user.sign_up(vault.Password(b"salt", b"digest"))
        fold.at(vault.Session, "s", caller=vault.SERVICE).begin("ann")
        fold.at(vault.Payment, "p", caller=vault.SERVICE).book("ann", 1)
        fold.at(vault.Vault, "ann", caller="ann").add(uuid4(), "a")
        with pytest.raises(Forbidden):
            fold.at(vault.Payment, "q", caller="ann").book("ann", 1)

        for _ in range(vault.ATTEMPTS_MAX):
            user.attempt_login()
        with pytest.raises(Rejected, match="Too many attempts"):
            user.attempt_login()
        fold.advance(timedelta(minutes=1))
        assert user.attempt_login().digest == b"digest"

        fold.advance(vault.SESSION_LASTS)
        with pytest.raises(NoSuchActor):
            fold.at(vault.Session, "s", caller=vault.SERVICE).whose()


@pytest.fixture
def routes(tmp_path, monkeypatch):
    """The guide's module, without a cluster."""
    save_project(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PAYMENTS_SECRET", SECRET)
    try:
        return importlib.import_module("routes")
    finally:  # `imports_undone` would also unload parts of pydantic, which other tests use.
        for name in "routes", "login", "vault":
            sys.modules.pop(name, None)


def client_of(service):
    return httpx.AsyncClient(transport=httpx.ASGITransport(service), base_url="http://127.0.0.1")


@pytest.mark.campaign
def test_a_new_route_tells_refusals_from_unknown_outcomes(routes):
    errors = {
        "forbidden": Forbidden("Not yours."),
        "missing": NoSuchActor("There is no such vault."),
        "invalid": BadRequest("UnreadableVersion: Vault.add has no field size"),
        "bug": ActorFailed("KeyError: 'secret'"),
        "unknown": Unknown(1),
    }

    @routes.service.api_route("/fail/{name}", methods=["GET", "POST"])
    def fail(name: str):
        raise errors[name]

    async def visit(method, name):
        async with client_of(routes.service) as http:
            response = await http.request(method, f"/fail/{name}")
            return response.status_code, response.json()["detail"]

    assert {name: asyncio.run(visit("POST", name)) for name in errors} == {
        "forbidden": (403, "Not yours."),
        "missing": (404, "There is no such vault."),
        "invalid": (400, "The request is invalid."),
        "bug": (500, "Something went wrong."),
        "unknown": (500, "This may or may not have worked."),
    }
    assert asyncio.run(visit("GET", "unknown")) == (500, "Something went wrong.")


@pytest.mark.campaign
def test_one_users_burst_is_limited_and_others_are_served(routes, monkeypatch):
    may_end, limit, excess = asyncio.Event(), routes.IN_FLIGHT_MAX, 20

    async def who(token, request):
        return request.query_params["as"]

    @routes.service.get("/export")
    async def export(user: routes.Caller):
        if user == "ann":
            await may_end.wait()
            raise Rejected("A request that fails gives up its place too.")

    async def visit():
        async with client_of(routes.service) as http, asyncio.timeout(DEADLINE_S):
            burst = asyncio.as_completed(
                [http.get("/export?as=ann") for _ in range(limit + excess)]
            )
            refused = [(await next(burst)).status_code for _ in range(excess)]
            other = await http.get("/export?as=bob")
            may_end.set()
            return refused, other.status_code, [(await each).status_code for each in burst]

    monkeypatch.setattr(routes, "who", who)

    assert asyncio.run(visit()) == ([429] * excess, 200, [409] * limit)
    assert list(routes.in_flight) == []
