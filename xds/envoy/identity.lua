-- Sets the header NAME in every HTTP/2 request inside a CONNECT request, to the value that the CONNECT request has.
-- HUFFMAN maps HPACK codes, with a leading 1 bit, to the letters of NAME.
--
-- NAME is not in HPACK's static table, so a client must spell it out before it can refer to it. That spelling is replaced
-- with one of the same length, which keeps the dynamic tables of both peers equal in size. No table is needed here.
local UNTRUSTED = "x-untrusted-client-cert"
local PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
local HEADERS, PUSH_PROMISE, CONTINUATION = 1, 5, 9
local END_STREAM, END_HEADERS, PADDED, PRIORITY = 1, 4, 8, 32
local MAX_FRAME, MAX_BLOCK = 16384, 1048576
local band, rshift, char, concat = bit.band, bit.rshift, string.char, table.concat

-- Returns the HPACK integer at an index, and the next index.
local function decodeInteger(block, at, mask)
  local value = band(block:byte(at), mask)
  if value < mask then return value, at + 1 end
  for i = 1, 5 do
    local byte = block:byte(at + i)
    value = value + band(byte, 127) * 128 ^ (i - 1)
    if byte < 128 then return value, at + i + 1 end
  end
  error("integer too long")
end

local function encodeString(text)
  if #text < 127 then return char(#text) .. text end
  local length, rest = "\127", #text - 127
  while rest >= 128 do
    length, rest = length .. char(128 + rest % 128), rshift(rest, 7)
  end
  return length .. char(rest) .. text
end

-- Returns "" for a name with other letters than those of NAME.
local function decodeHuffman(text)
  local name, code = "", 1
  for i = 1, #text do
    for shift = 7, 0, -1 do
      code = code * 2 + band(rshift(text:byte(i), shift), 1)
      if HUFFMAN[code] then
        name, code = name .. HUFFMAN[code], 1
      elseif code == 511 then
        code = 255 -- excess padding, which a server may tolerate
      end
      if code > 255 or #name > #NAME then return "" end
    end
  end
  return band(code, code + 1) == 0 and name or ""
end

local function isIdentity(name, isHuffman)
  if isHuffman then name = decodeHuffman(name) end
  return #name == #NAME and name:lower():gsub("_", "-") == NAME
end

-- Returns a header block in which NAME is replaced with UNTRUSTED.
local function distrust(block)
  local parts, copied, at = {}, 1, 1
  while at <= #block do
    local first, index, length = block:byte(at)
    if first >= 128 or first >= 32 and first < 64 then -- an indexed field, or a table size
      index, at = decodeInteger(block, at, first >= 128 and 127 or 31)
    else
      index, at = decodeInteger(block, at, first >= 64 and 63 or 15)
      if index == 0 then
        local start = at
        length, at = decodeInteger(block, at, 127)
        assert(at + length <= #block)
        if isIdentity(block:sub(at, at + length - 1), block:byte(start) >= 128) then
          parts[#parts + 1], copied = block:sub(copied, start - 1) .. encodeString(UNTRUSTED), at + length
        end
        at = at + length
      end
      assert(index <= MAX_BLOCK) -- could overflow to 0 in the server
      length, at = decodeInteger(block, at, 127)
      at = at + length
    end
  end
  assert(at == #block + 1) -- a truncated field would swallow the one that is appended
  return concat(parts) .. block:sub(copied)
end

-- Stream edits a body that arrives in chunks. It copies only the chunks that it changes.
local Stream = {}
Stream.__index = Stream

-- Adds text to the output, after the bytes that have passed.
function Stream:write(text)
  local out = self.out or {}
  if self.at > self.copied then out[#out + 1] = self.chunk:getBytes(self.copied, self.at - self.copied) end
  out[#out + 1], self.out, self.copied = text, out, self.at
end

function Stream:flush()
  if self.out then
    self:write("")
    self.chunk:setBytes(concat(self.out))
    self.out = nil
  end
end

-- Waits for input, and returns how many of n bytes the current chunk has. Fails at the end of the body.
function Stream:available(n)
  while self.at == self.size do
    self:flush()
    self.chunk = self.next()
    self.at, self.copied, self.size = 0, 0, self.chunk:length()
  end
  return math.min(n, self.size - self.at)
end

-- Returns up to n bytes without consuming them.
function Stream:peek(n)
  n = self:available(n)
  return self.chunk:getBytes(self.at, n)
end

function Stream:pass(n)
  while n > 0 do
    local step = self:available(n)
    self.at, n = self.at + step, n - step
  end
end

-- Removes n bytes, and returns them.
function Stream:take(n)
  local parts = {}
  while n > 0 do
    local part = self:peek(n)
    self:write("")
    parts[#parts + 1], self.at, self.copied, n = part, self.at + #part, self.at + #part, n - #part
  end
  return concat(parts)
end

-- Returns a frame's length, type, flags and stream ID.
local function parseFrame(header)
  local a, b, c, kind, flags, high = header:byte(1, 6)
  return a * 65536 + b * 256 + c, kind, flags, char(band(high, 127)) .. header:sub(7)
end

local function writeFrame(stream, kind, flags, id, payload)
  stream:write(char(0, rshift(#payload, 8), #payload % 256, kind, flags) .. id .. payload)
end

-- Rewrites a HEADERS frame, whose header has been taken, and its CONTINUATION frames.
local function rewriteBlock(stream, length, flags, id, field)
  assert(length <= MAX_BLOCK)
  local padding = 0
  if band(flags, PADDED) ~= 0 then padding, length = stream:take(1):byte(), length - 1 end
  local priority = band(flags, PRIORITY) ~= 0 and stream:take(5) or ""
  assert(length >= #priority + padding)
  local parts, last = { stream:take(length - #priority - padding) }, flags
  stream:take(padding)
  while band(last, END_HEADERS) == 0 do
    local more, kind, nextFlags, nextID = parseFrame(stream:take(9))
    length, last = length + 9 + more, nextFlags
    assert(kind == CONTINUATION and nextID == id and length <= MAX_BLOCK)
    parts[#parts + 1] = stream:take(more)
  end
  local block, kind = priority .. distrust(concat(parts)) .. field, HEADERS
  flags = band(flags, END_STREAM + PRIORITY)
  while #block > MAX_FRAME do
    writeFrame(stream, kind, flags, id, block:sub(1, MAX_FRAME))
    block, kind, flags = block:sub(MAX_FRAME + 1), CONTINUATION, 0
  end
  writeFrame(stream, kind, flags + END_HEADERS, id, block)
end

-- Returns only if the connection is not HTTP/2.
local function rewrite(stream, identity)
  for i = 1, #PREFACE do
    if stream:peek(1) ~= PREFACE:sub(i, i) then return end
    stream:pass(1)
  end
  local field, newest = "\0" .. encodeString(NAME) .. encodeString(identity), ""
  while true do
    local header = stream:peek(9)
    local isTaken = #header < 9 or header:byte(4) == HEADERS
    if isTaken then header = stream:take(9) end
    local length, kind, flags, id = parseFrame(header)
    assert(kind ~= PUSH_PROMISE and kind ~= CONTINUATION)
    if kind ~= HEADERS then
      if isTaken then stream:write(header) else stream:pass(9) end
      stream:pass(length)
    elseif id > newest then
      newest = id
      rewriteBlock(stream, length, flags, id, field)
    else
      rewriteBlock(stream, length, flags, id, "") -- trailers
    end
  end
end

function envoy_on_request(call)
  local identity = call:headers():get(NAME)
  local stream = setmetatable({ next = call:bodyChunks(), at = 0, copied = 0, size = 0 }, Stream)
  -- After an uncaught error, Envoy would forward the rest of the body unchanged.
  if pcall(rewrite, stream, identity) or not stream.chunk then return end
  writeFrame(stream, CONTINUATION, 0, "\0\0\0\0", "") -- makes the server close the connection
  stream:flush()
  for chunk in stream.next do chunk:setBytes("") end
end
