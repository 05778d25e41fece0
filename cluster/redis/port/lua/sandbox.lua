-- What a script sees of Lua and Redis. `runner.py` runs this before each script.
--
-- A state runs many scripts in turn. So this file sets no global, and creates every table that a
-- script can reach: otherwise a script could affect the next one.
--
-- python(library, name, ...) calls a function in Python; it returns true and the results, or false
-- and an error. limit_memory(is_limited) switches the limit; note_limit(error) reports any limit.
-- tick() counts so many instructions, and returns whether the script may go on.
local python, python_with, tick, limit_memory, note_limit, instructions, work, memory, too_slow,
  too_large, version, version_number = ...
local getinfo, sethook = debug.getinfo, debug.sethook
local error, pcall, type, select, tonumber, tostring = error, pcall, type, select, tonumber, tostring
local find, gsub = string.find, string.gsub

local function copy_of(library)
  local copy = {}
  for name, value in next, library do copy[name] = value end
  return copy
end
local string, table, math = copy_of(string), copy_of(table), copy_of(math)
debug.getmetatable(python).__metatable = false  -- all Python objects of the state share it

-- The line of the script that is running. A tail call has left its line.
local function line()
  for level = 2, 20 do
    local frame = getinfo(level, 'Sl')
    if not frame then break end
    if frame.source == '@user_script' then return frame.currentline end
  end
  return 1
end

local function fail(problem)
  error('user_script:' .. line() .. ': ' .. problem, 0)
end

local function refuse(problem) note_limit(problem) fail(problem) end

local is_running = true
local function stop() error(too_slow, 0) end
local function hook()
  if tick() then return sethook(hook, '', instructions) end
  is_running = false
  note_limit(too_slow)
  sethook(stop, '', 1)  -- so that no pcall of the script can go on
  stop()
end

-- A few instructions can copy long texts for seconds. Their garbage brings the hook forward.
local function watch_garbage()
  if not is_running then return end
  getmetatable(newproxy(true)).__gc = watch_garbage
  if collectgarbage('count') > 4096 then sethook(hook, '', 1) end
end

-- Functions in Python ------------------------------------------------------------------------------

local function results(has_returned, is_done, ...)
  limit_memory(true)
  if not has_returned then fail('internal error') end  -- `runner.py` raises it afterwards
  if not is_done then fail(...) end
  return ...
end

-- These functions tell -0 from 0. Python can learn the sign of a zero only from a table.
local writes_numbers = {encode = true, pack = true, sha1hex = true}

-- Tells the sign of the zero at a key of a table; without a key, of the zero that is a key.
local function is_negative_zero(values, key)
  if key ~= nil then return 1 / values[key] < 0 end
  for each in next, values do
    if each == 0 then return 1 / each < 0 end
  end
end

-- A coroutine that is made before the hook is set has none, so a script pays no steps for this.
local ask_for_sign = coroutine.wrap(function(values, key)
  while true do values, key = coroutine.yield(is_negative_zero(values, key)) end
end)

-- Lua reports a lack of memory by a jump, which must not leave Python. So Python counts for itself.
local function call(library, name, ...)
  local count = select('#', ...)
  if count > 4 then
    local given, bytes = {...}, 0
    for at = 1, count do
      if type(given[at]) == 'string' then bytes = bytes + #given[at] end
    end
    if bytes > memory then refuse(too_large) end
  end
  limit_memory(false)
  if count > 7000 or writes_numbers[name] then
    return results(pcall(python_with, library, name, {...}, count))
  end
  return results(pcall(python, library, name, ...))
end

-- These names exist in Redis, and not here. A script that asks for one counts as refused.
local lacking = ' load loadstring coroutine collectgarbage gcinfo getfenv setfenv os'
  .. ' redis.set_repl redis.acl_check_cmd redis.breakpoint redis.debug cjson.new'
  .. ' cjson.encode_sparse_array cjson.encode_max_depth cjson.decode_max_depth'
  .. ' cjson.encode_number_precision cjson.encode_keep_buffer cjson.encode_invalid_numbers'
  .. ' cjson.decode_invalid_numbers '
local function note_missing(name)
  if find(lacking, ' ' .. name .. ' ', 1, true) then call('sandbox', 'missing', name) end
end
local function noting_missing(library, functions)
  return setmetatable(functions, {
    __index = function(_, name) note_missing(library .. '.' .. tostring(name)) end,
  })
end

local null = newproxy(false)
local function library_of(library)
  local functions = {}
  for _, name in ipairs({call('sandbox', 'names', library)}) do
    functions[name] = function(...) return call(library, name, ...) end
  end
  if library == 'cjson' then functions.null = null end
  return noting_missing(library, functions)
end

-- Functions of Lua that could run for long, since nothing interrupts them --------------------------

-- Each quantifier may be tried at each place of the text. If that could be too much, a trial decides.
local function check(name, text, pattern, start, is_plain)
  if type(text) == 'number' then text = tostring(text) end
  if type(text) ~= 'string' or type(pattern) ~= 'string' then return end
  local choices = 0
  if not is_plain then
    local _, quantifiers = gsub(pattern, '[%*%+%-%?]', '')
    local _, spans = gsub(pattern, '%%[b%d]', '')
    choices = quantifiers + spans
    if name ~= 'gmatch' and find(pattern, '^%^') then choices = choices - 1 end
    -- Nothing follows the last one that could fail.
    if find(pattern, '[%*%+%-%?]%)?%)?$') then choices = choices - 1 end
  end
  local most = (#text + 2) ^ (choices + 1) * #pattern
  if most > work then
    call('patterns', 'check', name, text, pattern, tonumber(start) or 1, not not is_plain)
  elseif most > work / 100 then
    hook()
  end
end
local gmatch, match = string.gmatch, string.match
string.find = function(text, pattern, start, is_plain)
  check('find', text, pattern, start, is_plain)
  return find(text, pattern, start, is_plain)
end
string.match = function(text, pattern, start)
  check('match', text, pattern, start)
  return match(text, pattern, start)
end
string.gmatch = function(text, pattern)
  check('gmatch', text, pattern)
  return gmatch(text, pattern)
end
string.gsub = function(text, pattern, ...)
  check('gsub', text, pattern)
  return gsub(text, pattern, ...)
end
string.dump, string.gfind = nil, string.gmatch

local rep = string.rep
string.rep = function(text, count)
  if #tostring(text) * count > memory / 4 then refuse(too_large) end
  return text == '' and text or rep(text, count)
end

local sort, insert = table.sort, table.insert
table.sort = function(list, ...)
  local longest = 0
  for at = 1, #list do
    if type(list[at]) == 'string' and #list[at] > longest then longest = #list[at] end
  end
  if #list * longest > work then refuse('the list is too expensive to sort') end
  return sort(list, ...)
end
table.insert = function(list, at, ...)
  if select('#', ...) > 0 and (tonumber(at) or 1) < 1 then fail('a list has no place below 1') end
  return insert(list, at, ...)
end

-- Those of Lua have one sequence for all scripts of a process, and the same one at each node.
math.random = function(...) return call('math', 'random', ...) end
math.randomseed = function(...) return call('math', 'randomseed', ...) end

-- What a script sees -------------------------------------------------------------------------------

local function raised(answer)
  if type(answer) == 'table' and answer.err then error(answer) end
  return answer
end

local redis = noting_missing('redis', {
  pcall = function(...) return call('redis', 'call', ...) end,
  call = function(...) return raised(call('redis', 'call', ...)) end,
  setresp = function(...) raised(call('redis', 'setresp', ...)) end,
  sha1hex = function(...) return raised(call('redis', 'sha1hex', ...)) end,
  error_reply = function(...) return call('redis', 'error_reply', ...) end,
  status_reply = function(...) return call('redis', 'status_reply', ...) end,
  replicate_commands = function() return true end,
  log = function() end,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REDIS_VERSION = version, REDIS_VERSION_NUM = version_number,
})

local function caught(is_done, ...)
  local problem = ...
  if not is_done and type(problem) == 'table' and problem.err then return false, problem.err end
  return is_done, ...
end

-- The one of Lua would call `handler` within the hook that ends a script: nothing could end that.
local function handled(handler, is_done, ...)
  if is_done then return is_done, ... end
  return is_done, handler(...)
end

local seen = {
  redis = redis, string = string, table = table, math = math, type = type, tostring = tostring,
  tonumber = tonumber, pairs = pairs, ipairs = ipairs, next = next, unpack = unpack,
  select = select, error = error, assert = assert, rawget = rawget, rawset = rawset,
  rawequal = rawequal, setmetatable = setmetatable, getmetatable = getmetatable,
  _VERSION = _VERSION, pcall = function(...) return caught(pcall(...)) end,
  xpcall = function(run, handler) return handled(handler, pcall(run)) end,
}
seen._G = seen
local libraries = {bit = true, cjson = true, cmsgpack = true, struct = true}
setmetatable(seen, {
  __index = function(_, name)
    if not libraries[name] then
      note_missing(tostring(name))
      fail("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'")
    end
    rawset(seen, name, library_of(name))
    return seen[name]
  end,
  __newindex = function() fail('Attempt to modify a readonly table') end,
})

-- Returns whether the script has succeeded; then its result or error, and the line of a failure.
local function run(script, keys, arguments)
  rawset(seen, 'KEYS', keys)
  rawset(seen, 'ARGV', arguments)
  setfenv(script, seen)
  debug.setmetatable('', {__index = string})
  sethook(hook, '', instructions)
  watch_garbage()
  local failed_at = 1
  limit_memory(true)
  local is_done, result = xpcall(script, function(problem)
    failed_at = line()
    if type(problem) ~= 'string' then return problem end
    return (gsub(problem, '^sandbox:%d+:', 'user_script:' .. failed_at .. ':'))
  end)
  is_running = false
  limit_memory(false)
  sethook()
  debug.setmetatable('', nil)
  return is_done, result, failed_at
end

return run, null, ask_for_sign
