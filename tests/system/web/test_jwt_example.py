"""The caller function of the guide to access control accepts what identity providers really issue."""

import runpy
import time
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from urllib.request import urlopen

import jwt
import pytest
from documentation.browsers_guide import lamps, save_files
from processes.replica import DEADLINE_S
from processes.web_server import plain_browser
from services.identity_provider import identity_provider


@pytest.fixture
def provider(tmp_path):
    save_files(tmp_path)
    with identity_provider(tmp_path / "login.py") as running:
        yield running


@pytest.fixture
def who(provider, tmp_path):
    return runpy.run_path(str(tmp_path / "login.py"))["who"]


def test_it_accepts_audiences_numbers_and_a_clock_that_is_off(provider, who):
    now_s = time.time()

    assert who(provider.token(aud=["shop", "clubs"]))[0] == "ann"
    assert who(provider.token(sub=7))[0] == 7
    assert who(provider.token(iat=now_s + 20, nbf=now_s + 20))[0] == "ann"
    assert who(provider.token(exp=now_s - 1))[1] > time.time()


def test_it_says_why_it_refuses_a_token(provider, who, caplog):
    shared_secret = jwt.PyJWK({"kty": "oct", "k": "s" * 44})
    wrong = {
        "Audience": provider.token(aud="shop"),
        "Issuer": provider.token(iss="elsewhere"),
        "Expired": provider.token(exp=time.time() - 60),
        "Algorithm": jwt.encode({"sub": "ann"}, shared_secret, headers={"kid": "1"}),
        "Decode": "<html>",
    }
    for reason, token in wrong.items():
        assert who(token) is None
        assert reason in caplog.messages[-1]
    assert who("") is None and len(caplog.messages) == len(wrong)


@pytest.mark.campaign
def test_it_follows_a_rotation_and_takes_an_outage_for_no_refusal(provider, who, monkeypatch):
    provider.status, old = HTTPStatus.SERVICE_UNAVAILABLE, provider.token()
    with pytest.raises(jwt.PyJWKClientConnectionError):
        who(old)
    provider.status = HTTPStatus.OK
    assert who(old)

    provider.rotate()
    later_s = time.monotonic() + 60  # PyJWT limits how often unknown keys cause a fetch.
    monkeypatch.setattr(time, "monotonic", lambda: later_s)
    assert who(provider.token())
    assert who(old) is None


@pytest.mark.campaign
def test_the_web_server_answers_while_the_keys_are_fetched(provider, tmp_path):
    provider.may_answer.clear()
    with (
        lamps(tmp_path, "--caller", "login:who") as server,
        plain_browser(server) as browser,
        ThreadPoolExecutor() as pool,
    ):
        welcome = pool.submit(browser.hello, provider.token(sub=7))
        assert provider.asked.wait(DEADLINE_S)
        with urlopen(f"{server.url}/leftfold.js", timeout=DEADLINE_S) as response:
            assert response.status == HTTPStatus.OK
        provider.may_answer.set()

        assert welcome.result()["caller"] == "7"
