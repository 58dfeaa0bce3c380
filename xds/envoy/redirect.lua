-- The ends of cluster names, by path. Callers can invent paths, so the cache is bounded.
local suffixes, size = {}, 0

local function is_grpc(content_type)
  local start = string.sub(content_type or "", 1, 17)
  return start == "application/grpc" or start == "application/grpc+" or start == "application/grpc;"
end

-- FIRST and LAST delimit the redirect address in the header.
function envoy_on_route(call)
  local headers = call:headers()
  local to = headers:get("fingerpost-to")
  if to == nil then
    return "unknown"
  end
  to = "to/" .. string.sub(to, FIRST, LAST)
  if not is_grpc(headers:get("content-type")) then
    return to
  end
  local path = headers:get(":path") or ""
  local suffix = suffixes[path]
  if suffix == nil then
    suffix = string.match(path, "^(/[%a_][%w_.]*)/[%a_][%w_]*$")
    if suffix == nil or #suffix > 256 then
      return to
    end
    if #path <= 320 then
      if size == 500 then
        suffixes, size = {}, 0
      end
      suffixes[path], size = suffix, size + 1
    end
  end
  return to .. suffix
end
