"""Limits the work that a Lua script does, deterministically.

Counting the steps of Lua's virtual machine is not enough: one step may copy megabytes, or match a
pattern for years. So a script also has a budget of work, whose unit is about one copied byte:

    library functions and commands   are charged by the sizes of their arguments and results
    patterns                         are first matched in Lua, which can be stopped, and only then in C
    `..`, `<` and `>`                are charged by sampling the lengths of the strings in scope

The steps of the Lua code in this file count as work, and not as the script's steps.

How the Lua code below works:

- `charge` adds to the work. Beyond the limit it installs `stop` as a hook that raises at every
  step, so that no `pcall` can go on.
- `sample` is the hook that runs every SAMPLE steps. It counts the script's steps. If long strings
  are in scope, and the lines around the current one have such an operator, it charges as if every
  STEP-th step had copied or compared them.
- `items_of` parses a pattern, `attempt` matches it by backtracking, and `rehearse` does that for a
  whole call, only to charge for it. A pattern whose worst case is small is not rehearsed.
- The remaining functions wrap the library. ITEM is the charge for one item of a table, or for one
  result.
"""

STEPS_MAX = 5_000_000
WORK_MAX = 1 << 31

LIMITS = rb"""
local steps_max, work_max = ...
local type, select, error, tonumber, next, huge = type, select, error, tonumber, next, math.huge
local max, min, log = math.max, math.min, math.log
local sethook, getinfo, getlocal = debug.sethook, debug.getinfo, debug.getlocal
local find, match, gmatch, gsub = string.find, string.match, string.gmatch, string.gsub
local sub, byte, rep, format = string.sub, string.byte, string.rep, string.format
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
local maxn, foreachi, unpack, rawget = table.maxn, table.foreachi, unpack, rawget
local SAMPLE, STEP, ITEM = 997, 8, 16
local steps, work, why, script, lines = 0, 0, nil, '', nil

local function stop()
    sethook(stop, '', 1) -- so that no pcall continues
    error(why, 0)
end

local function charge(amount)
    if amount > 0 then work = work + amount end
    if work > work_max then
        why = 'the script did too much work: it copied, searched or sorted about 2 GiB'
        sethook(stop, '', 1)
    end
end

local function size(value) return type(value) == 'string' and #value or 0 end
local function count(value) return type(value) == 'table' and #value or 0 end

-- Steps, and operators on long strings

local function is_near(line, operator)
    if not lines then
        lines = {}
        for text in gmatch(script, '[^\n]*\n?') do lines[#lines + 1] = text end
    end
    for at = line - 1, line + 1 do
        if lines[at] and find(lines[at], operator) then return true end
    end
end

local function sample()
    local info = getinfo(2, 'Sl')
    local amount = 0
    if info.source == '=limits' then
        amount = SAMPLE * STEP
    else
        steps = steps + SAMPLE
        if steps > steps_max then
            why = 'the script took more than ' .. steps_max .. ' steps'
            stop()
        end
        local operand, longest, second = 0, '', 0
        for at = 1, info.source == '=redis' and 0 or 255 do
            local name, value = getlocal(2, at)
            if not name then break end
            if type(value) == 'string' and #value > 1024 then
                if name == '(*temporary)' then operand = max(operand, #value) end
                if value ~= longest then second = max(second, min(#value, #longest)) end
                if #value > #longest then longest = value end
            end
        end
        local is_other, line = info.source ~= '@user_script', info.currentline
        if operand > 0 and (is_other or is_near(line, '%.%.')) then amount = operand end
        if second > 0 and (is_other or is_near(line, '[<>]')) then amount = amount + second end
        amount = amount * SAMPLE / STEP
    end
    sethook(sample, '', SAMPLE) -- so that the steps of this function do not count
    charge(amount)
end

-- Patterns. An item is {kind, text, quantifier}; a malformed one ends the list, as it ends the match.

local function class_end(pattern, at)
    local first = sub(pattern, at, at)
    if first == '%' then return at < #pattern and at + 1 end
    if first ~= '[' then return at end
    at = at + (sub(pattern, at + 1, at + 1) == '^' and 2 or 1)
    repeat
        if at > #pattern then return false end
        at = at + (sub(pattern, at, at) == '%' and 2 or 1)
    until sub(pattern, at, at) == ']'
    return at
end

local function items_of(pattern)
    local items, open, groups, at = {}, {}, 0, 1
    while at <= #pattern do
        local first, two = sub(pattern, at, at), sub(pattern, at, at + 1)
        local item
        if first == '(' then
            groups = groups + 1
            open[#open + 1], item, at = groups, {'(', groups}, at + 1
        elseif first == ')' then
            item, at = #open > 0 and {')', remove(open)}, at + 1
        elseif first == '$' and at == #pattern then
            item, at = {'$'}, at + 1
        elseif two == '%b' then
            item, at = at + 3 <= #pattern and {'b', '^' .. sub(pattern, at, at + 3), byte(pattern, at + 2)}, at + 4
        elseif two == '%f' then
            local last = sub(pattern, at + 2, at + 2) == '[' and class_end(pattern, at + 2)
            item, at = last and {'b', '^' .. sub(pattern, at, last)}, last and last + 1
        elseif find(two, '^%%%d') then
            item, at = {'same', tonumber(sub(two, 2))}, at + 2
        else
            local last = class_end(pattern, at)
            if not last then break end
            local class, quantifier = sub(pattern, at, last), match(pattern, '^[*+?-]', last + 1)
            if find(class, '^[^%w.]$') then class = '%' .. class end
            item = {'class', '^' .. class, quantifier, class}
            at = last + (quantifier and 2 or 1)
        end
        if not item then break end
        items[#items + 1] = item
    end
    return items
end

local begins, ends = {}, {}

-- Where the items from `index` on end in the text if they begin at `at`, or nil.
local function attempt(text, at, items, index)
    local item = items[index]
    if not item then return at end
    local kind, detail, quantifier = item[1], item[2], item[3]
    index = index + 1
    if kind == '(' or kind == ')' then
        (kind == '(' and begins or ends)[detail] = at
    elseif kind == '$' then
        if at <= #text then return nil end
    elseif kind == 'b' then
        local _, last = find(text, detail, at)
        if quantifier and byte(text, at) == quantifier then charge(((last or #text) - at) * 2) end
        if not last then return nil end
        at = last + 1
    elseif kind == 'same' then
        local earlier = sub(text, begins[detail] or 1, (ends[detail] or 1) - 1)
        charge(3 * #earlier)
        if sub(text, at, at + #earlier - 1) ~= earlier then return nil end
        at = at + #earlier
    else
        local _, last = find(text, detail .. ((not quantifier or quantifier == '?') and '' or '*'), at)
        charge(((last or at) - at + 2) * #detail * 2)
        if not quantifier then return last and attempt(text, at + 1, items, index) end
        local from, to, step = last and last + 1 or at, quantifier == '+' and at + 1 or at, -1
        if quantifier == '-' then from, to, step = to, from, 1 end
        for after = from, to, step do
            local found = attempt(text, after, items, index)
            if found then return found end
        end
        return nil
    end
    return attempt(text, at, items, index)
end

-- Does what C will do for up to `times` matches from `at` on, unless that is little.
local function rehearse(text, pattern, at, times, may_anchor)
    if type(text) == 'number' then text = text .. '' end
    if type(text) ~= 'string' or type(pattern) ~= 'string' then return charge(size(text) * ITEM) end
    local _, choices = gsub(pattern, '[*+?b%d-]', '')
    local bound = (#text - at + 2) ^ (choices + 1) * (#pattern + 1)
    if bound <= 4096 and choices < 100 then return charge(bound + #pattern * ITEM) end
    pattern = match(pattern, '^%Z*')
    local is_anchored = may_anchor and byte(pattern) == 94
    local items = items_of(is_anchored and sub(pattern, 2) or pattern)
    local first = items[1] and items[1][1] == '(' and items[2] or items[1]
    local needed = not is_anchored and first and first[1] == 'class' and (first[3] or '+') == '+' and first[4]
    while times > 0 and at <= #text + 1 do
        if needed then
            local found = find(text, '(' .. needed .. ')', at)
            charge(((found or #text) - at) * #needed * 4)
            if not found then return end
            at = found
        end
        local after = attempt(text, at, items, 1)
        if is_anchored then return end
        if after then times = times - 1 end
        at = max(after or 0, at + 1)
    end
end

local function start_of(text, init)
    init = tonumber(init) or 1
    if not (init > -2^31 and init < 2^31) then return 1 end
    init = init - math.fmod(init, 1)
    return min(size(text) + 1, max(1, init < 0 and size(text) + init + 1 or init))
end

local function made(first, ...)
    charge(size(first) + ITEM * select('#', ...))
    return first, ...
end

function string.find(...)
    local text, pattern, init, is_plain = ...
    local at = start_of(text, init)
    if is_plain or type(pattern) == 'string' and not find(pattern, '[%^$*+?.(%[%%-]') then
        local factor = 1 + size(pattern) / ITEM
        if size(text) * factor > work_max then charge(huge) end
        local first, last = find(...)
        charge(((last or size(text)) - at) * factor + size(pattern) * ITEM)
        if first then return first, last end
        return nil
    end
    rehearse(text, pattern, at, 1, true)
    return find(...)
end
function string.match(...)
    local text, pattern, init = ...
    rehearse(text, pattern, start_of(text, init), 1, true)
    return match(...)
end
function string.gmatch(...)
    local text, pattern = ...
    rehearse(text, pattern, 1, huge, false)
    return gmatch(...)
end
string.gfind = string.gmatch
function string.gsub(...)
    local text, pattern, replacement, times = ...
    times = tonumber(times)
    rehearse(text, pattern, 1, times and times >= 0 and times or huge, true)
    charge(size(text) * min(size(replacement), 1 + size(replacement) / 1024))
    return made(gsub(...))
end

-- The rest of the library

function string.sub(...) return made(sub(...)) end
function string.format(...)
    charge(size((...)))
    return made(format(...))
end
function string.rep(...)
    local text, times = ...
    times = tonumber(times) or 0
    charge((size(text) + 2) * (times > -2^31 and times or huge))
    return rep(...)
end
function string.byte(...)
    local _, first, last = ...
    if last and last ~= first then return made(byte(...)) end
    return byte(...)
end
for _, name in ipairs({'upper', 'lower', 'reverse'}) do
    local convert = string[name]
    string[name] = function(...)
        charge(4 * size((...)))
        return convert(...)
    end
end
function table.concat(...)
    charge(4 * ITEM * count((...)))
    return made(concat(...))
end
function table.insert(...)
    if select('#', ...) > 2 then
        local items, at = ...
        at = tonumber(at) or 1
        charge(at > -2^31 and at < 2^31 and ITEM * (count(items) - at) or huge)
    end
    return insert(...)
end
function table.remove(...)
    local items, at = ...
    if tonumber(at) then charge(ITEM * min(count(items), count(items) - at)) end
    return remove(...)
end
function table.sort(...)
    local items, total = ..., 0
    for at = 1, count(items) do total = total + 4 * ITEM + size(rawget(items, at)) end
    charge(total * log(count(items) + 1))
    return sort(...)
end
function table.maxn(items)
    if type(items) == 'table' then for _ in next, items do end end
    return maxn(items)
end
function table.foreachi(...)
    charge(4 * ITEM * count((...)))
    return foreachi(...)
end

local limits = {charge = charge, size = size}
function limits.unpack(...)
    local found = select('#', unpack(...))
    charge(ITEM * found)
    return unpack(...)
end
function limits.tonumber(...)
    charge(4 * size((...)))
    return tonumber(...)
end

-- Counts from now on, with `more` steps than so far.
function limits.begin(text, more)
    script, steps = text, -more
    sethook(sample, '', SAMPLE)
end

-- An error of a library function names the line here that called it: name the script's instead.
function limits.place(message)
    if type(message) ~= 'string' or not find(message, '^limits:%d+:') then return message end
    for level = 2, 10 do
        local info = getinfo(level, 'Sl')
        if info and info.source == '@user_script' then
            return (gsub(message, '^limits:%d+:', 'user_script:' .. info.currentline .. ':'))
        end
    end
    return (gsub(message, '^limits:%d+: ', ''))
end

return limits
"""
"""The Lua that replaces the library's functions with ones that charge for their work. lua.py runs
it before each script."""
