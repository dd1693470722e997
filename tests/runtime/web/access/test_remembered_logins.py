"""`remember_login` saves calls of the caller function, and prolongs access only by its stated time."""

import asyncio
import functools
import math
import time

import pytest

from leftfold import DefinitionError, Guest, remember_login
from leftfold.runtime.replica.token_file import Token
from leftfold.runtime.web.access.logins import (
    EXPIRED,
    LoginFailed,
    LoginRequest,
    Logins,
    LoginWatch,
)
from leftfold.runtime.web.access.principal import Principal
from leftfold.runtime.web.config import WebConfig, WebLimits

REQUEST = LoginRequest({}, {})
ANN = Principal("ann")


class Rig:
    """A caller function with these results, and clocks that move only when told to."""

    def __init__(self, monkeypatch):
        self.now_s, self.check_s = 1_000.0, 0
        self.results, self.asked, self.lines = {"a": "ann"}, [], []
        self.loop = asyncio.new_event_loop()
        self.run = self.loop.run_until_complete
        monkeypatch.setattr(time, "time", lambda: self.now_s)
        monkeypatch.setattr(self.loop, "time", lambda: self.now_s)
        self.start()

    def start(self, function=None, **options):
        function = function or remember_login(for_s=60)(self.who)
        limits = WebLimits(login_s_max=100, remembered_users_max=3, remembered_guests_max=2)
        config = WebConfig(app="", caller_of=function, limits=limits, **options)
        self.logins = Logins(config, self.lines.append)

    async def who(self, token):
        self.asked.append(token)
        result = self.results.get(token)
        self.now_s += self.check_s
        await asyncio.sleep(0)
        if isinstance(result, Exception):
            raise result
        return result

    async def until_asked(self, count):
        while len(self.asked) < count:
            await asyncio.sleep(0)

    def hold_answers(self):
        """Make each call of the function wait for a future, and return the list of those."""
        answers = []

        async def who(token):
            self.asked.append(token)
            answers.append(self.loop.create_future())
            return await answers[-1]

        self.start(remember_login(for_s=60)(who))
        return answers

    def check(self, token):
        return self.run(self.logins.check(token, REQUEST))

    def start_checks(self, token, count):
        return [self.loop.create_task(self.logins.check(token, REQUEST)) for _ in range(count)]


@pytest.fixture
def rig(monkeypatch):
    rig = Rig(monkeypatch)
    yield rig
    rig.logins.close()
    rig.loop.close()


def test_nothing_is_remembered_by_default(rig):
    rig.start(rig.who)

    assert [rig.check("a"), rig.check("a")] == [ANN, ANN]
    assert rig.asked == ["a", "a"]


def test_the_time_counts_from_the_start_of_the_check_and_use_does_not_extend_it(rig):
    rig.check_s = 5
    assert rig.check("a") == ANN
    del rig.results["a"]

    rig.now_s = 1_059.9
    assert rig.check("a") == ANN
    rig.now_s = 1_060
    assert rig.check("a") is None


def test_a_remembered_login_needs_no_thread_and_never_waits(rig):
    rig.start(remember_login(for_s=60)(lambda token: rig.results[token]))
    assert rig.check("a") == ANN
    rig.logins.close()

    with pytest.raises(StopIteration) as returned:
        rig.logins.check("a", REQUEST).send(None)
    assert returned.value.value == ANN


def test_at_its_expiry_the_function_decides_again(rig):
    rig.results = {"a": ("ann", 1_010), "b": ("bob", 1_010)}
    assert rig.check("a") and rig.check("b")
    rig.now_s, rig.results["b"] = 1_010, ("bob", 1_020)

    assert rig.check("a") is None
    assert rig.check("b") == Principal("bob", 1_020)


def test_refusals_and_failures_are_not_remembered(rig):
    assert rig.check("b") is None
    rig.results["b"] = OSError("secret")
    with pytest.raises(LoginFailed):
        rig.check("b")
    rig.results["b"] = "bob"

    assert rig.check("b") == Principal("bob")
    assert "OSError at test_remembered_logins.py:" in rig.lines[-1]


def test_the_empty_token_is_never_remembered_or_shared(rig):
    rig.results[""] = "ann"
    rig.run(asyncio.gather(*rig.start_checks("", 2)))
    rig.check("")

    assert rig.asked == ["", "", ""]


def test_shared_tokens_and_their_roles_are_checked_every_time(rig, tmp_path):
    rig.start(file_tokens=(Token(secret="a", name="one", role="client"),))
    assert rig.check("a") == ANN
    path = tmp_path / "tokens"
    path.touch(0o600)

    path.write_text("name=one role=read token=a\n")
    rig.logins._reload(path)
    assert rig.check("a") == Principal("ann", may_write=False)
    path.write_text("name=two role=client token=b\n")
    rig.logins._reload(path)
    assert rig.check("a") is None
    assert rig.asked == ["a"]


def test_the_oldest_login_gives_way_but_no_user_to_a_guest(rig):
    rig.results = dict.fromkeys("abcd", "ann") | dict.fromkeys("vwxyz", Guest())
    for token in "abcvwxyz":
        rig.check(token)
    rig.asked.clear()

    for token in "abcyzxdbca":
        rig.check(token)
    assert rig.asked == ["x", "d", "a"]


def test_simultaneous_requests_share_one_check(rig):
    assert rig.run(asyncio.gather(*rig.start_checks("a", 50))) == [ANN] * 50
    assert rig.asked == ["a"]


@pytest.mark.parametrize("ending", ["refused", "failed"])
def test_a_request_that_has_waited_in_vain_gets_a_verdict_of_its_own(rig, ending):
    rig.results["a"] = OSError() if ending == "failed" else None
    first, *others = rig.start_checks("a", 3)
    rig.run(rig.until_asked(1))
    rig.results["a"] = "ann"

    outcomes = rig.run(asyncio.gather(first, *others, return_exceptions=True))
    assert outcomes[0] != ANN
    assert outcomes[1:] == [ANN, ANN]


def test_a_shared_check_goes_on_when_its_first_request_hangs_up(rig):
    answers = rig.hold_answers()
    first, *others = rig.start_checks("a", 50)
    rig.run(rig.until_asked(1))
    first.cancel()
    rig.run(asyncio.wait([first]))
    answers[0].set_result("ann")

    assert rig.run(asyncio.gather(*others)) == [ANN] * 49
    assert rig.asked == ["a"]


def test_a_check_ends_with_the_last_request_that_waits_for_it(rig):
    answers = rig.hold_answers()
    checks = rig.start_checks("a", 2)
    rig.run(rig.until_asked(1))
    for check in checks:
        check.cancel()
    later = rig.start_checks("a", 2)
    rig.run(rig.until_asked(2))
    answers[1].set_result("ann")

    assert rig.run(asyncio.gather(*later)) == [ANN] * 2
    assert answers[0].cancelled()
    assert rig.asked == ["a", "a"]


def test_later_requests_do_not_keep_a_hung_check_alive(rig):
    answers = rig.hold_answers()
    [first] = rig.start_checks("a", 1)
    rig.run(rig.until_asked(1))
    rig.now_s += 60
    [later] = rig.start_checks("a", 1)
    rig.run(asyncio.sleep(0))
    rig.now_s += 40
    rig.run(rig.until_asked(2))
    answers[1].set_result("ann")

    assert rig.run(later) == ANN
    assert isinstance(first.exception(), LoginFailed)


@pytest.mark.parametrize("error", [SystemExit, asyncio.CancelledError, ValueError])
def test_whatever_a_shared_check_raises_is_a_failure_without_its_text(rig, caplog, error):
    async def who(token):
        raise error(token)

    rig.start(remember_login(for_s=60)(who))
    outcomes = rig.run(asyncio.gather(*rig.start_checks("secret", 2), return_exceptions=True))

    assert [type(each) for each in outcomes] == [LoginFailed, LoginFailed]
    assert error.__name__ in rig.lines[0]
    assert "secret" not in "".join(rig.lines) + caplog.text


def test_the_wait_for_another_request_counts_toward_the_time_limit(rig):
    async def hang(token):
        await asyncio.Event().wait()

    rig.start(remember_login(for_s=60)(hang))
    checks = rig.start_checks("a", 2)
    rig.run(asyncio.sleep(0))
    rig.now_s += 100

    outcomes = rig.run(asyncio.gather(*checks, return_exceptions=True))
    assert [type(each) for each in outcomes] == [LoginFailed, LoginFailed]


def test_an_open_connection_asks_the_function_whose_refusal_ends_the_memory_too(rig):
    ended = rig.loop.create_future()
    watch = LoginWatch(rig.logins, "a", REQUEST, rig.check("a"), ended.set_result)
    del rig.results["a"]
    rig.loop.call_soon(watch.renew, "a")

    assert rig.run(ended) == EXPIRED
    assert rig.check("a") is None


def test_the_check_of_a_wrapper_is_never_skipped(rig):
    inner, banned = remember_login(for_s=60)(rig.who), set()

    @functools.wraps(inner)
    async def who(token):
        return None if token in banned else await inner(token)

    rig.start(who)
    assert rig.check("a") == ANN
    banned.add("a")
    assert rig.check("a") is None


@pytest.mark.parametrize("who", [lambda token, r: "ann", lambda token, *, request=None: "ann"])
def test_a_function_that_takes_the_request_is_refused(who):
    with pytest.raises(DefinitionError, match="also takes the request"):
        remember_login(for_s=60)(who)


@pytest.mark.parametrize("for_s", [0, -1, math.inf, math.nan, "60", True, None])
def test_the_time_must_be_stated(for_s):
    with pytest.raises(DefinitionError, match="a positive number of seconds"):
        remember_login(for_s=for_s)
