"""Lua scripts reply as they do in Redis, and identically on every replica."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leftfold.actors.cache import Execute, app, lua, scripts
from leftfold.actors.testing import Folded

pytestmark = pytest.mark.needs("lupa")


@pytest.fixture
def folded() -> Folded:
    return Folded(app)


def ask(folded: Folded, *words: Any) -> bytes:
    """The reply to one command."""
    arguments = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return folded.ask(0, Execute([arguments])).resp


@pytest.mark.parametrize(
    ("script", "reply"),
    [
        ("return 1", b":1\r\n"),
        ("return 3.99", b":3\r\n"),
        ("return -3.99", b":-3\r\n"),
        ("return 'x'", b"$1\r\nx\r\n"),
        ("return true", b":1\r\n"),
        ("return false", b"$-1\r\n"),
        ("return", b"$-1\r\n"),
        ("return {1, 'a', {2}, nil, 4}", b"*3\r\n:1\r\n$1\r\na\r\n*1\r\n:2\r\n"),
        ("return {ok='fine'}", b"+fine\r\n"),
        ("return redis.status_reply('fine')", b"+fine\r\n"),
        ("return redis.error_reply('MY way')", b"-MY way\r\n"),
        ("return {err='two\\r\\n+lines'}", b"-two  +lines\r\n"),
        ("return {KEYS[1], ARGV[1], ARGV[2]}", b"*3\r\n$1\r\nk\r\n$1\r\na\r\n$1\r\nb\r\n"),
        ("return redis.call('SET', KEYS[1], 10.5)", b"+OK\r\n"),
        ("return redis.call('GET', 'none') == false", b":1\r\n"),
        ("return redis.call('HSET', 'h', 'f', 1) + redis.call('HLEN', 'h')", b":2\r\n"),
        ("return redis.pcall('NOSUCH').err:sub(1, 19)", b"$19\r\nERR unknown command\r\n"),
        ("return redis.sha1hex('')", b"$40\r\nda39a3ee5e6b4b0d3255bfef95601890afd80709\r\n"),
        ("return ('x'):rep(3) .. #ARGV", b"$4\r\nxxx2\r\n"),
    ],
)
def test_values_are_converted_as_in_redis(folded: Folded, script: str, reply: bytes) -> None:
    assert ask(folded, "EVAL", script, 1, "k", "a", "b") == reply


@pytest.mark.parametrize(
    ("script", "prefix"),
    [
        ("return redis.call('INCR', 'h')", b"-WRONGTYPE "),
        ("return nosuch", b"-ERR user_script:1: Script attempted to access nonexistent global variable 'nosuch'"),
        ("x = 1", b"-ERR user_script:1: Script attempted to create global variable 'x'"),
        ("return (", b"-ERR Error compiling script"),
        ("while true do pcall(function() while true do end end) end", b"-ERR the script took more than 5000000 steps"),
        ("local t = {} while true do t[#t + 1] = ('x'):rep(1000000) .. #t end", b"-ERR "),
        ("return redis.call('EVAL', 'return 1', 0)", b"-ERR This Redis command is not allowed from script"),
        ("return redis.call()", b"-ERR Please specify at least one argument"),
        ("return loadstring('\\27Lua')()", b"-ERR "),
    ],
)  # fmt: skip
def test_a_failing_script_returns_an_error_and_the_actor_keeps_working(
    folded: Folded, script: str, prefix: bytes
) -> None:
    ask(folded, "HSET", "h", "f", "v")

    assert ask(folded, "EVAL", script, 0).startswith(prefix)
    assert ask(folded, "GET", "none") == b"$-1\r\n"


@pytest.mark.parametrize(
    ("document", "encoded"),
    [
        ('{"a":[1,2.5,-3e2,true,false,null],"":{"b":"x"}}', None),
        ('  [ 1 , "a\\u00e9\\ud83d\\ude00\\n\\"" ] ', '[1,"aé😀\\n\\""]'),
        ("[]", "{}"),
        ('"' + "x" * 10_000 + '"', None),
        ("[1,]", b"-ERR"),
        ('{"a" 1}', b"-ERR"),
        ("nulls", b"-ERR"),
        ("[1] 2", b"-ERR"),
        ("", b"-ERR"),
    ],
)
def test_scripts_read_and_write_json(
    folded: Folded, document: str, encoded: str | bytes | None
) -> None:
    reply = ask(folded, "EVAL", "return cjson.encode(cjson.decode(ARGV[1]))", 0, document)
    if isinstance(encoded, bytes):
        assert reply.startswith(encoded)
    else:
        assert json.loads(reply.split(b"\r\n")[1]) == json.loads(encoded or document)


def test_a_read_only_script_changes_nothing(folded: Folded) -> None:
    ask(folded, "SET", "k", "v")

    assert ask(folded, "EVAL_RO", "return redis.call('GET', 'k')", 0) == b"$1\r\nv\r\n"
    refused = ask(folded, "EVAL_RO", "return redis.call('SET', 'k', 'w')", 0)
    assert refused == b"-ERR Write commands are not allowed from read-only scripts.\r\n"
    assert ask(folded, "GET", "k") == b"$1\r\nv\r\n"


def test_a_script_is_called_by_its_hash_once_it_is_known(folded: Folded) -> None:
    unknown = b"-NOSCRIPT No matching script. Please use EVAL.\r\n"
    name = ask(folded, "SCRIPT", "LOAD", "return ARGV[1]").split(b"\r\n")[1]

    assert ask(folded, "EVALSHA", name.upper(), 0, "x") == b"$1\r\nx\r\n"
    assert ask(folded, "SCRIPT", "EXISTS", name, "other") == b"*2\r\n:1\r\n:0\r\n"
    assert ask(folded, "SCRIPT", "FLUSH") == b"+OK\r\n"
    assert ask(folded, "EVALSHA", name, 0, "x") == unknown
    ask(folded, "EVAL", "return ARGV[1]", 0, "x")
    assert ask(folded, "EVALSHA", name, 0, "y") == b"$1\r\ny\r\n"


def test_scripts_see_nothing_nondeterministic(folded: Folded) -> None:
    script = """
        local seen = {tostring({}), tostring(print), math.random(1000), math.random(), os.clock()}
        for name in pairs(_G) do seen[#seen + 1] = name end
        local many = {}
        for i = 1, 50 do many['k' .. i * 7] = i end
        for name in pairs(many) do seen[#seen + 1] = name end
        for i = 1, #seen do seen[i] = tostring(seen[i]) end
        return table.concat(seen, ' ')
    """.replace("tostring(print), ", "")
    first = ask(folded, "EVAL", script, 0)
    machine = folded.machine
    restored = type(machine).restore(app, machine.limits, machine.seed, [*machine.snapshot()])

    assert first.startswith(b"$") and b"0x" not in first
    assert b"python" not in first and b" io " not in first and b"debug" not in first
    assert ask(folded, "EVAL", script, 0) == first
    assert restored.state.actors_count == 1
    assert ask(folded, "EVAL", "local t = {[{}] = 1} for k in pairs(t) do end", 0).startswith(
        b"-ERR"
    )


def test_select_in_a_script_does_not_change_the_clients_database(folded: Folded) -> None:
    ask(folded, "EVAL", "redis.call('SELECT', 4) return redis.call('SET', 'k', 1)", 0)

    assert ask(folded, "GET", "k") == b"$-1\r\n"
    assert folded.ask(0, Execute([[b"GET", b"k"]], database=4)).resp == b"$1\r\n1\r\n"


ENDLESS = [
    "local s = '' while true do s = s .. 'one more line;' end",
    "local s = ('x'):rep(4e6) local t = s .. 'y' while true do local u = s .. 'y' end",
    "local a, b = ('x'):rep(4e6) .. 'a', ('x'):rep(4e6) .. 'b' while a < b do end",
    "local s = ('x'):rep(1e6) while true do s:upper() end",
    "while true do (''):rep(2e9) end",
    "return ('a'):rep(200):find(('a*'):rep(20) .. 'b')",
    "return (('('):rep(1e6):gsub('%b()', ''))",
    "local t = {} for i = 1, 2e5 do t[i] = i end while true do table.insert(t, 1, 0) end",
    "redis.call('SETRANGE', 'big', 1e6, 'x') while true do redis.call('GET', 'big') end",
    "xpcall(function() while true do end end, function() while true do end end)",
    "error(setmetatable({}, {__index = function() while true do end end}))",
]


@pytest.mark.parametrize("script", ENDLESS)
def test_a_script_is_limited_by_its_work(folded: Folded, script: str, monkeypatch) -> None:
    monkeypatch.setattr(lua, "WORK_MAX", lua.WORK_MAX // 32)
    monkeypatch.setattr(lua, "STEPS_MAX", lua.STEPS_MAX // 4)
    reply = ask(folded, "EVAL", script, 0)

    assert reply.startswith((b"-ERR the script did too much work", b"-ERR the script took more"))
    assert (b"steps" in reply) == ("function" in script)


def test_a_reply_within_a_script_has_a_limited_number_of_items(folded: Folded, monkeypatch) -> None:
    monkeypatch.setattr(scripts, "REPLY_ITEMS_MAX", 1_001)
    script = "return #redis.call('HKEYS', 'h')"

    ask(folded, "HSET", "h", *range(2 * 1_001))
    assert ask(folded, "EVAL", script, 0) == b":1001\r\n"
    ask(folded, "HSET", "h", "another", 0)
    refusal = ask(folded, "EVAL", script, 0)
    assert refusal.startswith(b"-ERR a reply within a script has at most 100000 items: use SCAN")


@pytest.mark.long
def test_long_strings_that_are_read_once_are_within_the_limits(folded: Folded) -> None:
    script = """
        local text, sum = ('12,'):rep(5e4), 0
        for word in text:gmatch('[^,]+') do sum = sum + tonumber(word) end
        for i = 1, #text do sum = sum + text:byte(i) end
        local at = 0
        while at do at = text:find(',', at + 1, true) end
        return {sum, #text:gsub('%d+', 'x'), #text:match('^%s*(.-)%s*$')}
    """
    assert ask(folded, "EVAL", script, 0) == b"*3\r\n:7750000\r\n:100000\r\n:150000\r\n"


@pytest.mark.parametrize(
    ("script", "reply"),
    [
        ("error({code = 7})", b"-ERR table\r\n"),
        ("error(function() end)", b"-ERR function\r\n"),
        ("error(cjson.null)", b"-ERR userdata\r\n"),
        ("return _G[{}]", b"-ERR user_script:1: Script attempted to access nonexistent global variable 'table'\r\n"),
        ("return tostring(setmetatable({}, {__metatable = {__tostring = 1}}))", b"$5\r\ntable\r\n"),
        ("return redis.sha1hex({}) == redis.sha1hex('table')", b":1\r\n"),
        ("\nlocal s = string.rep()", b"-ERR user_script:2: bad argument #1 to 'rep' (string expected, got no value)\r\n"),
    ],
)  # fmt: skip
def test_replies_contain_no_addresses_or_internal_line_numbers(
    folded, script: str, reply: bytes
) -> None:
    assert ask(folded, "EVAL", script, 0) == reply


@pytest.mark.long
@given(
    st.text("ab(),", min_size=20, max_size=40),
    st.lists(
        st.sampled_from([*"ab.*+-?()^$[]%", "%b()", "%f[a]", "%1", "[^a]", "%a"]), max_size=6
    ).map("".join),
)
def test_the_limits_do_not_change_pattern_results(text: str, pattern: str) -> None:
    script = b"""
        local function all(done, ...) return done and table.concat({...}, '|') or 'error' end
        return all(pcall(string.gsub, ARGV[1], ARGV[2], '<%0>')) .. all(pcall(string.find, ARGV[1], ARGV[2], -30))
    """
    values = [text.encode(), pattern.encode()]
    plain = lua.new_state().execute(b"local ARGV = {...} " + script, *values)

    assert lua.run(script, [], values, bytes, bytes, 0) == b"$%d\r\n%b\r\n" % (len(plain), plain)
