
-- The results of the function above for gRPC calls, by authority and path. Callers can invent both, so the cache is bounded.
local compute, clusters, size = envoy_on_route, {}, 0

function envoy_on_route(call)
  local headers = call:headers()
  if not is_grpc(headers) then
    return compute(call)
  end
  local authority, path = headers:get(":authority") or "", headers:get(":path") or ""
  local name = clusters[authority] and clusters[authority][path]
  if name == nil then
    name = compute(call)
    if #authority + #path <= 320 then
      if size == 500 then
        clusters, size = {}, 0
      end
      clusters[authority] = clusters[authority] or {}
      clusters[authority][path], size = name, size + 1
    end
  end
  return name
end
