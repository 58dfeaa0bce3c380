
-- Appended to redirect-v3.lua. SHARED is set if gRPC calls use their destination's shared cluster.
local by_service = envoy_on_route

-- The most connections that each cluster has had during this outage.
local most, last_call = {}, 0

local function may_be_stale(name, cluster, fallback)
  local now, connections = os.time(), cluster:numConnections()
  if now - last_call > FORGET_AFTER then
    most = {}
  end
  last_call = now
  -- Each worker has its own table. If the other has fallen back, two connections may both lead to the ClusterIP.
  local least = fallback:numConnections() > 0 and 3 or 1
  most[name] = math.max(most[name] or least, connections)
  return connections < most[name] and not KEPT[name]
end

function envoy_on_route(call)
  local headers = call:headers()
  local grpc = is_grpc(headers:get("content-type"))
  local name = SHARED and grpc and headers:get("fingerpost-to") or by_service(call)
  local original = grpc and ORIGINAL_GRPC or ORIGINAL
  local cluster, fallback = call:getCluster(name), call:getCluster(original)
  if fallback ~= nil and (cluster == nil or may_be_stale(name, cluster, fallback)) then
    return original
  end
  return name
end
