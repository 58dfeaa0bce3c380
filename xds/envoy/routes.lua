local loopback = { ["127.0.0.1"] = true, ["localhost"] = true, ["[::1]"] = true }

local function infrastructure(service)
  return string.find(service, "^grpc%.health%.") or string.find(service, "^grpc%.reflection%.") or
    string.find(service, "^grpc%.channelz%.")
end

-- The form service.namespace:port, in which clusters stand that are not asked for.
local function alias(host, port)
  host = string.match(host, "^([^.]+%.[^.]+)%.svc$") or string.match(host, "^([^.]+%.[^.]+)%.svc%.cluster%.local$") or host
  if not string.find(host, ".", 1, true) then
    host = host .. "." .. NAMESPACE
  end
  if port == "" then
    port = ":80"
  end
  return host .. port
end

local function is_grpc(headers)
  local start = string.sub(headers:get("content-type") or "", 1, 17)
  return start == "application/grpc" or start == "application/grpc+" or start == "application/grpc;"
end

function envoy_on_route(call)
  local headers = call:headers()
  local authority = string.lower(headers:get(":authority") or "")
  if #authority > 300 then
    return "unknown"
  end
  local service = string.match(headers:get(":path") or "", "^/([%a_][%w_.]*)/[%a_][%w_]*$")
  if service == nil or #service > 255 then
    service = ""
  end
  local host, port = string.match(authority, "^(.*)(:%d+)$")
  if host == nil then
    host, port = authority, ""
  end
  host = string.gsub(host, "%.$", "")
  local name, rest
  if loopback[host] then
    -- Only the path names the destination, whatever the content type.
    if service == "" or infrastructure(service) then
      return "unknown"
    end
    name = NAMESPACE .. "/" .. service
  else
    -- The cluster without a service has all endpoints, and keeps the caller's HTTP version.
    if not is_grpc(headers) then
      service = ""
    end
    local target = "at/" .. (MODE == "all" and alias(host, port) or host .. port)
    name = target .. "/" .. service
    if MODE == "all" and service ~= "" then
      rest = target
    end
  end
  if MODE == "on-demand" or call:getCluster(name) ~= nil then
    return name
  end
  if rest ~= nil and call:getCluster(rest) ~= nil then
    return rest
  end
  return "unknown"
end
