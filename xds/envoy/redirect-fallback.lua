
-- Appended to redirect.lua. SHARED is set if gRPC calls use their destination's shared cluster.
local by_service = envoy_on_route

-- The most connections that each cluster has had during this outage, as seen by this worker.
local most, last_call = {}, 0

local function may_be_stale(name, cluster)
  local now, connections = os.time(), cluster:numConnections()
  if now - last_call > FORGET_AFTER then
    most = {}
  end
  last_call = now
  most[name] = math.max(most[name] or 1, connections)
  return connections < most[name] and not KEPT[name]
end

function envoy_on_route(call)
  local headers = call:headers()
  local grpc = is_grpc(headers:get("content-type"))
  local name = SHARED and grpc and headers:get("fingerpost-to") or by_service(call)
  local original = grpc and ORIGINAL_GRPC or ORIGINAL
  local cluster = call:getCluster(name)
  if (cluster == nil or may_be_stale(name, cluster)) and call:getCluster(original) ~= nil then
    return original
  end
  return name
end
