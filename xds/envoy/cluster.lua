
-- Does what a cluster's HEADER asks for; see cluster_script.go. Other values, or none, are for closing.lua, which may
-- precede this file. ATTEMPTS and ATTEMPTS_KEY name the metadata that lists a call's endpoints.
local close = envoy_on_request

local function list_attempt(call, endpoint)
  local metadata = call:streamInfo():dynamicMetadata()
  local earlier = metadata:get(ATTEMPTS)
  metadata:set(ATTEMPTS, ATTEMPTS_KEY, earlier and earlier[ATTEMPTS_KEY] .. "," .. endpoint or endpoint)
end

-- An Envoy that does not report the age of a connection refuses it, as if it were new.
local function refuse_if_new(call, arguments)
  local since, start, age, reason = string.match(arguments, "^(%d+) (%d+) (%S+) (.*)$")
  if tonumber(start) - (tonumber(age) or 0) > tonumber(since) then
    call:respond({ [":status"] = "503" }, reason)
  end
end

function envoy_on_request(call)
  local task, arguments = string.match(call:headers():get(HEADER) or "", "^(%a+) (.*)$")
  if task == "attempt" then
    list_attempt(call, arguments)
  elseif task == "kept" then
    refuse_if_new(call, arguments)
  elseif close ~= nil then
    close(call)
  end
end
