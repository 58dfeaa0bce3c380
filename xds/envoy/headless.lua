-- Appended to redirect.lua. SERVICE begins the names of a headless Service's clusters, and is nil for calls to the dialed
-- pod, whose clusters begin with MEMBER. ORIGINAL and ORIGINAL_GRPC are set for a sidecar without a lease.
local by_address = envoy_on_route

function envoy_on_route(call)
  local name = by_address(call)
  local service = string.match(name, "^to/[^/]*/(.*)$")
  if SERVICE ~= nil then
    name = SERVICE .. (service or "")
  else
    name = string.gsub(service and call:headers():get("fingerpost-to") or name, "^to/", MEMBER)
  end
  local original = service and ORIGINAL_GRPC or ORIGINAL
  if original ~= nil and call:getCluster(name) == nil and call:getCluster(original) ~= nil then
    return original
  end
  return name
end
