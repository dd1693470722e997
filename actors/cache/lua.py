"""Runs Lua scripts as Redis does, in a real Lua 5.1 (the package `lupa`, an optional extra).

A script must be deterministic. So each run gets a fresh Lua state, with no access to the real
clock, files, addresses or randomness. Memory, steps and work are limited (lua_limits.py).
Coroutines are unavailable, since they would escape these limits.

PRELUDE is Lua code in this order: the conversions from and to RESP (the Redis protocol), the table
`redis`, a JSON library that behaves as cjson, the table `env` with all the globals that a script
can see, and the function that runs a script. `run`, at the end, is the way in.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

from . import replies as resp
from .lua_limits import LIMITS, STEPS_MAX, WORK_MAX

try:
    from lupa import lua51

    LuaError: Any = lua51.LuaError
except ImportError:
    lua51: Any = None

MEMORY_BYTES_MAX = 64 << 20
MISSING = resp.error(
    b"scripts need Lua, which is not installed here: install leftfold[lua] for all replicas"
)

Call = Callable[..., bytes]

PRELUDE = rb"""
local call, cost, sha1, seconds, limits_code, steps_max, work_max = ...
local error, type, next, tostring, select, unpack = error, type, next, tostring, select, unpack
local find, sub, format, byte, gsub = string.find, string.sub, string.format, string.byte, string.gsub
local concat, tonumber, floor, rawget, pcall = table.concat, tonumber, math.floor, rawget, pcall
local sethook, loadstring, setmetatable, char = debug.sethook, loadstring, setmetatable, string.char
local limits = loadstring(limits_code)(steps_max, work_max) -- It replaces the library, but not the above.
local charge, size = limits.charge, limits.size

-- RESP to Lua

local function decode(reply, at)
    local kind, line_end = sub(reply, at, at), find(reply, '\r\n', at, true)
    local line = sub(reply, at + 1, line_end - 1)
    at = line_end + 2
    if kind == ':' then return tonumber(line), at end
    if kind == '+' then return {ok = line}, at end
    if kind == '-' then return {err = line}, at end
    local count = tonumber(line)
    if count < 0 then return false, at end
    if kind == '$' then return sub(reply, at, at + count - 1), at + count + 2 end
    local items = {}
    for i = 1, count do items[i], at = decode(reply, at) end
    return items, at
end

-- Lua to RESP

local function line_of(text) return (gsub(text, '[\r\n]', ' ')) end

local function encode(value, depth)
    local kind = type(value)
    charge(size(value))
    if kind == 'string' then return '$' .. #value .. '\r\n' .. value .. '\r\n' end
    if kind == 'number' then
        if value ~= value or value >= 2^63 or value < -2^63 then return ':-9223372036854775808\r\n' end
        return format(':%.0f\r\n', value < 0 and -floor(-value) or floor(value))
    end
    if kind == 'boolean' then return value and ':1\r\n' or '$-1\r\n' end
    if kind ~= 'table' then return '$-1\r\n' end
    if depth > 100 then return '-ERR reached lua stack limit\r\n' end
    local err, ok = rawget(value, 'err'), rawget(value, 'ok')
    if type(err) == 'string' then return '-' .. line_of(err) .. '\r\n' end
    if type(ok) == 'string' then return '+' .. line_of(ok) .. '\r\n' end
    local items = {}
    for i = 1, #value + 1 do
        local item = value[i]
        if item == nil then break end
        items[i] = encode(item, depth + 1)
    end
    return '*' .. #items .. '\r\n' .. concat(items)
end

-- What scripts see

local function words(...)
    local found = {...}
    if #found == 0 then error({err = 'ERR Please specify at least one argument for this redis.call() call'}, 0) end
    for i = 1, select('#', ...) do
        local kind = type(found[i])
        if kind == 'number' then
            found[i] = format('%.17g', found[i])
        elseif kind ~= 'string' then
            error({err = 'ERR Lua redis lib command arguments must be strings or integers'}, 0)
        end
    end
    return found
end

-- Addresses differ between replicas, so neither texts nor orders may depend on them.
local plain = {string = true, number = true, boolean = true, ['nil'] = true}
local function text_of(value)
    local kind, meta = type(value), debug.getmetatable(value)
    if plain[kind] or type(meta) == 'table' and rawget(meta, '__tostring') then return tostring(value) end
    return kind
end

local redis = {LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3, REPL_ALL = 3, REPL_AOF = 1,
    REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_NONE = 0, REDIS_VERSION = '7.0.15', REDIS_VERSION_NUM = 0x0007000f}
function redis.pcall(...)
    local command = words(...)
    charge(cost(unpack(command)))
    local reply = call(unpack(command))
    charge(4 * #reply)
    return (decode(reply, 1))
end
local run_command = redis.pcall
function redis.call(...)
    local found = run_command(...)
    if type(found) == 'table' and found.err then error(found, 0) end
    return found
end
function redis.error_reply(text)
    charge(2 * size(text))
    if sub(text, 1, 1) == '-' then return {err = sub(text, 2)} end
    return {err = find(text, ' ', 1, true) and text or 'ERR ' .. text}
end
function redis.status_reply(text) return {ok = text} end
function redis.sha1hex(text)
    charge(8 * size(text))
    return sha1(text_of(text))
end
function redis.log() end
function redis.setresp(version) if version ~= 2 then error('RESP version must be 2.', 2) end end
function redis.replicate_commands() return true end
function redis.set_repl() end

-- JSON, as cjson has it

local null = newproxy()
local escapes = {['"'] = '\\"', ['\\'] = '\\\\', ['/'] = '\\/', ['\b'] = '\\b', ['\f'] = '\\f', ['\n'] = '\\n',
    ['\r'] = '\\r', ['\t'] = '\\t'}
local plain_of = {b = '\b', f = '\f', n = '\n', r = '\r', t = '\t'}

local function escaped(character) return escapes[character] or format('\\u%04x', byte(character)) end

local function to_json(value, depth)
    local kind = type(value)
    charge(16 * size(value))
    if kind == 'string' then return '"' .. gsub(value, '[%z\1-\31"\\/\127]', escaped) .. '"' end
    if kind == 'number' then
        if value ~= value or value == 1/0 or value == -1/0 then error('Cannot serialise number: must not be NaN or Inf', 0) end
        return format('%.14g', value)
    end
    if kind == 'boolean' then return tostring(value) end
    if value == nil or value == null then return 'null' end
    if kind ~= 'table' then error('Cannot serialise ' .. kind .. ': type not supported', 0) end
    if depth > 1000 then error('Cannot serialise, excessive depth', 0) end
    local count, highest = 0, 0
    for name in next, value do
        if type(name) ~= 'number' or name < 1 or name ~= floor(name) then highest = nil break end
        count, highest = count + 1, name > highest and name or highest
    end
    local parts = {}
    if highest and highest > 0 then
        if highest > 2 * count and highest > 10 then error('Cannot serialise table: excessively sparse array', 0) end
        for i = 1, highest do parts[i] = to_json(value[i], depth + 1) end
        return '[' .. concat(parts, ',') .. ']'
    end
    for name, item in next, value do
        local text = type(name) == 'number' and format('%.14g', name) or name
        if type(text) ~= 'string' then error('Cannot serialise table: table key must be a number or string', 0) end
        parts[#parts + 1] = to_json(text, 0) .. ':' .. to_json(item, depth + 1)
    end
    return '{' .. concat(parts, ',') .. '}'
end

local function utf8_of(code)
    if code < 0x80 then return char(code) end
    if code < 0x800 then return char(0xc0 + floor(code / 64), 0x80 + code % 64) end
    if code < 0x10000 then return char(0xe0 + floor(code / 4096), 0x80 + floor(code / 64) % 64, 0x80 + code % 64) end
    return char(0xf0 + floor(code / 262144), 0x80 + floor(code / 4096) % 64, 0x80 + floor(code / 64) % 64, 0x80 + code % 64)
end

local function wrong(at) error('Expected value but found invalid token at character ' .. at, 0) end

local function json_text(text, at)
    local parts = {}
    while true do
        local stop = find(text, '["\\%z\1-\31]', at)
        if not stop then wrong(at) end
        parts[#parts + 1] = sub(text, at, stop - 1)
        local found, escape = sub(text, stop, stop), sub(text, stop + 1, stop + 1)
        at = stop + 2
        if found == '"' then return concat(parts), stop + 1 end
        if found ~= '\\' then wrong(stop) end
        if escape == 'u' then
            local code = tonumber(sub(text, at, at + 3), 16)
            if not code then wrong(stop) end
            at = at + 4
            local low = code >= 0xd800 and code < 0xdc00 and sub(text, at, at + 1) == '\\u' and tonumber(sub(text, at + 2, at + 5), 16)
            if low and low >= 0xdc00 and low < 0xe000 then
                code, at = 0x10000 + (code - 0xd800) * 1024 + low - 0xdc00, at + 6
            end
            parts[#parts + 1] = utf8_of(code)
        else
            if not find(escape, '["\\/bfnrt]') then wrong(stop) end
            parts[#parts + 1] = plain_of[escape] or escape
        end
    end
end

local words_of_json = {['true'] = true, ['false'] = false, null = null}

local function from_json(text, at, depth)
    at = find(text, '%S', at) or wrong(at)
    if depth > 1000 then error('Found too many nested data structures', 0) end
    local kind = sub(text, at, at)
    if kind == '"' then return json_text(text, at + 1) end
    if kind == '[' or kind == '{' then
        local items, close = {}, kind == '[' and ']' or '}'
        local count = 0
        at = find(text, '%S', at + 1) or wrong(at)
        if sub(text, at, at) == close then return items, at + 1 end
        while true do
            local name, value
            if kind == '{' then
                at = find(text, '%S', at) or wrong(at)
                if sub(text, at, at) ~= '"' then wrong(at) end
                name, at = json_text(text, at + 1)
                at = find(text, '%S', at) or wrong(at)
                if sub(text, at, at) ~= ':' then wrong(at) end
                at = at + 1
            else
                count = count + 1
                name = count
            end
            value, at = from_json(text, at, depth + 1)
            items[name] = value
            at = find(text, '%S', at) or wrong(at)
            local found = sub(text, at, at)
            at = at + 1
            if found == close then return items, at end
            if found ~= ',' then wrong(at - 1) end
        end
    end
    local _, last = find(text, '^%-?%d+%.?%d*[eE]?[+-]?%d*', at)
    local number = last and tonumber(sub(text, at, last))
    if number then return number, last + 1 end
    _, last = find(text, '^%a+', at)
    local value = last and words_of_json[sub(text, at, last)]
    if value == nil then wrong(at) end
    return value, last + 1
end

local cjson = {null = null}
function cjson.encode(value) return to_json(value, 0) end
function cjson.decode(text)
    charge(16 * size(text))
    local value, at = from_json(text, 1, 0)
    if find(text, '%S', at) then wrong(at) end
    return value
end

local env = {redis = redis, cjson = cjson, server = redis, _VERSION = _VERSION, assert = assert, error = error,
    getmetatable = function(value) return type(value) == 'table' and getmetatable(value) or nil end,
    ipairs = ipairs, pcall = pcall, rawequal = rawequal, rawget = rawget, rawset = rawset, select = select,
    setmetatable = setmetatable, tonumber = limits.tonumber, type = type, unpack = limits.unpack,
    string = string, table = table, math = math, os = {clock = function() return seconds end}}
string.dump, table.foreach = nil, nil

env.tostring = text_of
-- Lua's own would run the handler without limits, after an error that the limits have raised.
local function handled(handler, done, ...)
    if done then return true, ... end
    return false, (select(2, pcall(handler, (...))))
end
function env.xpcall(body, handler) return handled(handler, pcall(body)) end
function env.next(items, key)
    local name, value = next(items, key)
    if not plain[type(name)] then error('a table whose keys are tables or functions has no fixed order', 2) end
    return name, value
end
function env.pairs(items) return env.next, items, nil end

local state = 1
function math.randomseed(seed) state = floor(seed) % 2147483646 + 1 end
function math.random(low, high)
    state = state * 16807 % 2147483647
    local drawn = (state - 1) / 2147483646
    if not low then return drawn end
    if not high then low, high = 1, low end
    if low > high then error('bad argument to random (interval is empty)', 2) end
    return floor(drawn * (high - low + 1)) + low
end

local function load_text(text, name)
    charge(64 * size(text))
    if byte(text) == 27 then return nil, 'binary chunks are refused' end
    local chunk, why = loadstring(text, name)
    return chunk and setfenv(chunk, env), why
end
function env.loadstring(text, name) -- The limits know their own code by its name.
    return load_text(text, type(name) == 'string' and gsub(name, '^[=@]', '') or nil)
end
env._G = env
setmetatable(env, {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. text_of(name) .. "'", 2)
    end,
    __newindex = function(_, name)
        error("Script attempted to create global variable '" .. text_of(name) .. "'", 2)
    end,
    __metatable = false,
})

return function(text, keys_count, ...)
    local chunk, why = load_text(text, '@user_script')
    if not chunk then return '-ERR Error compiling script (new function): ' .. line_of(why) .. '\r\n' end
    local keys, values = {}, {}
    for i = 1, select('#', ...) do
        if i <= keys_count then keys[i] = (select(i, ...)) else values[i - keys_count] = (select(i, ...)) end
    end
    rawset(env, 'KEYS', keys)
    rawset(env, 'ARGV', values)
    limits.begin(text, 0)
    local done, result = xpcall(chunk, limits.place)
    limits.begin(text, 4 * steps_max) -- The reply may be long, and its metamethods are the script's code.
    if not done then
        local is_reply = type(result) == 'table' and type(result.err) == 'string'
        result = {err = is_reply and result.err or 'ERR ' .. text_of(result)}
    end
    local reply = encode(result, 0)
    sethook()
    return reply
end
"""
"""The Lua that sets up a script's environment. It returns the function that runs a script, and
gives its reply as RESP."""


def new_state() -> Any:
    """Create an empty Lua state."""
    return lua51.LuaRuntime(
        encoding=None,
        register_eval=False,
        register_builtins=False,
        unpack_returned_tuples=True,
        max_memory=MEMORY_BYTES_MAX,
    )


@cache
def compiled(source: bytes, name: bytes) -> bytes:
    """Compile Lua to bytecode. This is cached, because compiling the prelude takes longer than most
    scripts run."""
    bytecode = new_state().execute(b"return string.dump(loadstring(...), true)", source, name)
    assert isinstance(bytecode, bytes)
    return bytecode


def run(
    script: bytes,
    keys: list[bytes],
    values: list[bytes],
    call: Call,
    sha1: Call,
    now_ms: int,
    cost: Callable[..., int] = lambda *_: 0,
) -> bytes:
    """Return the script's reply. `call` executes a command and returns its reply; `cost` estimates
    a command's work.
    """
    if lua51 is None:
        return MISSING
    lua = new_state()
    try:
        limits = compiled(LIMITS, b"=limits"), STEPS_MAX, WORK_MAX
        main = lua.execute(compiled(PRELUDE, b"=redis"), call, cost, sha1, now_ms / 1000, *limits)
        reply = main(script, len(keys), *keys, *values)
    except lua51.LuaMemoryError:
        return resp.error(b"the script took more than %d MiB of memory" % (MEMORY_BYTES_MAX >> 20))
    except LuaError as error:
        return resp.error(str(error).partition("\n")[0].encode())
    assert isinstance(reply, bytes)
    return reply
