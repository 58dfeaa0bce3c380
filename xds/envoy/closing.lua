-- Sends GOAWAY to the application at attempt LAST of a call, or if the route's metadata under KEY or the cluster's HEADER
-- asks for it.

-- By headless Service, while the sidecar has no lease: whether a pod may be gone, when the unanswered calls began, and
-- since when GOAWAY has been waiting for a response.
local outages, last_id = {}, 0
local FORGET_AFTER_MS, UNANSWERED_MS = 300000, 500

-- A pod that refuses connections causes a retry. A silent one may only outlast the call's deadline.
local function may_be_stale(service, attempt, now, metadata)
  local outage = outages[service]
  if outage == nil or now - outage.last_call > FORGET_AFTER_MS then
    outage = { unanswered = {} }
    outages[service] = outage
  end
  outage.last_call = now
  for _, began in pairs(outage.unanswered) do
    outage.is_stale = outage.is_stale or now - began > UNANSWERED_MS
  end
  if outage.is_stale or attempt > 1 then
    outage.is_stale, outage.unanswered = true, {}
    return true
  end
  last_id = last_id + 1
  outage.unanswered[last_id] = now
  metadata:set(KEY, "id", last_id)
  return false
end

-- Envoy sends GOAWAY only with a response. If all pods are silent, the application cancels each call before it gets one.
-- This reports whether a call that has failed to connect must fail now, because an earlier call has had no response either.
local function must_fail(outage, attempt, now, metadata)
  if attempt == 1 then
    metadata:set(KEY, "is_later", outage.closing_since ~= nil)
  end
  outage.closing_since = outage.closing_since or now
  return attempt > 1 and metadata:get(KEY).is_later == true and now - outage.closing_since > UNANSWERED_MS
end

-- When a server last responded, by the header of a cluster whose Service refuses connections.
local responded = {}
local REFUSED_AFTER_MS = 1000

-- Reports whether a cluster's header asks for GOAWAY; see the type closing in closing.go.
local function cluster_closes(when, attempt, now, metadata)
  if when ~= nil and string.find(when, "^refused ") then
    metadata:set(KEY, "refusing", when)
    return now - (responded[when] or 0) > REFUSED_AFTER_MS
  end
  return when == "always" or (when == "retried" and attempt > 1)
end

function envoy_on_request(call)
  local info, route = call:streamInfo(), call:metadata()
  local metadata = info:dynamicMetadata()
  local attempt = ((metadata:get(KEY) or {}).attempt or 0) + 1
  metadata:set(KEY, "attempt", attempt)
  local service, now = route:get("outage"), call:timestamp()
  local is_stale = service ~= nil and may_be_stale(service, attempt, now, metadata)
  local closes = cluster_closes(call:headers():get(HEADER), attempt, now, metadata)
  if closes or is_stale or attempt >= LAST or route:get("always") then
    info:drainConnectionUponCompletion()
  end
  if is_stale and must_fail(outages[service], attempt, now, metadata) then
    call:respond({ [":status"] = "503" }, "fingerpost: the agent is down, and no known pod of this Service responds")
  end
end

function envoy_on_response(call)
  local state = call:streamInfo():dynamicMetadata():get(KEY) or {}
  if state.refusing ~= nil then
    responded[state.refusing] = call:timestamp()
  end
  local outage = outages[call:metadata():get("outage") or ""]
  if outage ~= nil then
    outage.unanswered[state.id or 0] = nil
    outage.closing_since = nil
  end
end
