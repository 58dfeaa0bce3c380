-- The ends of cluster names, by path. Callers can invent paths, so the cache is bounded.
local suffixes, size = {}, 0

function envoy_on_route(call)
  local headers = call:headers()
  local to, path = headers:get("fingerpost-to"), headers:get(":path") or ""
  if to == nil then
    return "unknown"
  end
  local suffix = suffixes[path]
  if suffix == nil then
    suffix = string.match(path, "^(/[%a_][%w_.]*)/[%a_][%w_]*$")
    if suffix == nil or #suffix > 256 then
      return "to/" .. to
    end
    if #path <= 320 then
      if size == 500 then
        suffixes, size = {}, 0
      end
      suffixes[path], size = suffix, size + 1
    end
  end
  return "to/" .. to .. suffix
end
