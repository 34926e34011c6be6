-- Asks an authentication service about a request, for the ingress proxy's external authentication.
-- `../policies/external_auth.py` writes the rules that call this action and that act on its result.
-- `ExternalAuth` in routes_v1.proto explains the settings.
--
-- If txn.admitted is set, another check has admitted the request, and the service is not asked.
-- The results:
--   txn.auth: "admitted", "skipped", "unauthorized" or "forbidden". It is not set after a failure.
--   txn.auth_failure: the reason for a failure, for the client.
--   txn.auth_challenge: the service's WWW-Authenticate header.
--   txn.auth_cookie_N: the service's Nth Set-Cookie header.

local Cache = require("cache")
local subrequest = require("subrequest")

-- A refusal that is forwarded to the client has to fit into one of HAProxy's buffers, with its headers.
local BODY_BYTES_MAX = 24000
-- The estimated size of a cached response or of one header, without their texts.
local OVERHEAD_BYTES = 200
-- With `forwards_refusal`, the auxiliary backend sets this header in each 5xx response of the service itself.
local SERVICE_ERROR_HEADER = "x-orchestra-service-error"

local responses = Cache.new(16 * 1024 * 1024)
-- The parsed settings, by their text. The configuration bounds their number.
local parsed_settings = {}

-- Parses lines of the form KEY, or KEY US VALUE, or KEY US NAME US VALUE, where US is the character 31.
-- Returns a table with a list of {first, second} for each key.
local function parse_settings(text)
    local settings = parsed_settings[text]
    if not settings then
        settings = {}
        for key, first, second in text:gmatch("([^\n\31]+)\31?([^\n\31]*)\31?([^\n]*)") do
            settings[key] = settings[key] or {}
            table.insert(settings[key], { first, second })
        end
        parsed_settings[text] = settings
    end
    return settings
end

-- Returns the value of a setting that occurs once, or nil.
local function setting(settings, key)
    return settings[key] and settings[key][1][1]
end

-- Fills in a template (see route_templates.py). The backend has stored each of its variables as txn.v_NAME.
local function expand(txn, template)
    local pieces = {}
    for text in (template .. "$$"):gmatch("(.-)%$%$") do
        pieces[#pieces + 1] = text:gsub("%${([%w_]+)}", function(name)
            return tostring(txn:get_var("txn.v_" .. name) or "")
        end)
    end
    return table.concat(pieces, "$")
end

-- Many applications read the headers X-User and X_User as the same one.
local function canonical(name)
    return (name:gsub("_", "-"))
end

-- Whether a list from the settings has this name. An entry that ends with `*` is a prefix.
local function is_listed(list, name)
    for _, entry in ipairs(list or {}) do
        local prefix = entry[1]:match("^(.*)%*$")
        if entry[1] == name or (prefix and name:sub(1, #prefix) == prefix) then
            return true
        end
    end
    return false
end

local function request_headers(txn, settings, client_headers)
    local headers = {}
    local replaced = {}
    for _, header in ipairs(settings.set_header or {}) do
        replaced[canonical(header[1])] = true
        local value = expand(txn, header[2])
        if value ~= "" then
            headers[#headers + 1] = { header[1], value }
        end
    end
    for _, header in ipairs(client_headers) do
        local name = header[1]
        -- The frontend counts x-orchestra-hop, so that a subrequest which leads back to this rule ends.
        local is_wanted = not settings.request_header
            or name == "host"
            or name == "x-orchestra-hop"
            or is_listed(settings.request_header, name)
        if is_wanted and not replaced[canonical(name)] then
            headers[#headers + 1] = header
        end
    end
    return headers
end

-- Returns how many seconds a response may be cached. Like nginx, it honors the service's own wishes.
local function lifetime(settings, response)
    local seconds = 0
    for _, entry in ipairs(settings.cache_seconds or {}) do
        local status = tonumber(entry[1])
        if status == response.status or (status == 0 and seconds == 0) then
            seconds = tonumber(entry[2])
        end
    end
    local control = (subrequest.header(response.headers, "cache-control") or ""):lower()
    local is_private = control:find("no%-store") or control:find("no%-cache") or control:find("private")
    if is_private or subrequest.header(response.headers, "set-cookie") then
        return 0
    end
    return math.min(seconds, tonumber(control:match("max%-age=(%d+)") or "") or seconds)
end

local function store(key, response, seconds)
    local size = OVERHEAD_BYTES + #response.body
    for _, header in ipairs(response.headers) do
        size = size + OVERHEAD_BYTES + #header[1] + #header[2]
    end
    responses:set(key, { response = response, expires = subrequest.now() + seconds }, size)
end

-- Returns the service's response, perhaps from the cache, or nil and a reason.
local function ask(txn, settings, client_headers)
    local key = setting(settings, "cache_key")
    if key then
        local parts = { setting(settings, "cache_scope"), txn:get_var("txn.host") or "", expand(txn, key) }
        key = txn.c:digest(table.concat(parts, "\n"), "sha256")
        local cached = key and responses:get(key)
        if cached and cached.expires > subrequest.now() then
            return cached.response
        end
    end
    local response, why = subrequest.send({
        backend = setting(settings, "backend"),
        client = txn:get_var("txn.client_ip"),
        method = expand(txn, setting(settings, "method")),
        target = expand(txn, setting(settings, "path")),
        headers = request_headers(txn, settings, client_headers),
        timeout = tonumber(setting(settings, "timeout_ms")) / 1000,
        body_bytes_max = settings.forwards_refusal and BODY_BYTES_MAX or 0,
    })
    local seconds = key and response and lifetime(settings, response) or 0
    if seconds > 0 then
        store(key, response, seconds)
    end
    return response, why
end

-- Whether a header describes the request's own target or body, so that no prefix in the settings applies to it.
local function is_structural(name)
    return name == "host" or name:sub(1, 8) == "content-"
end

-- Returns the headers that the backend gets from the service's response, as a list of {name, value}.
local function headers_for_backend(settings, response_headers)
    local headers = {}
    for _, header in ipairs(response_headers) do
        local name = canonical(header[1])
        if not is_structural(name) and (settings.all_headers or is_listed(settings.response_header, name)) then
            headers[#headers + 1] = header
        end
        for _, renaming in ipairs(settings.renamed_header or {}) do
            if renaming[2] == name then
                headers[#headers + 1] = { renaming[1], header[2] }
            end
        end
    end
    return headers
end

-- Replaces the client's headers by the service's. Returns false if these do not fit into the request.
local function replace_headers(txn, settings, client_headers, headers)
    local added = {}
    for _, header in ipairs(headers) do
        added[canonical(header[1])] = true
    end
    for _, header in ipairs(client_headers) do
        local name = canonical(header[1])
        if added[name] or (not is_structural(name) and is_listed(settings.removed_header, name)) then
            txn.http:req_del_header(header[1])
        end
    end
    local count = txn.f:req_fhdr_cnt() + #headers
    for _, header in ipairs(headers) do
        txn.http:req_add_header(header[1], header[2])
    end
    return txn.f:req_fhdr_cnt() == count
end

local function save_cookies(txn, settings, response)
    local count = 0
    for _, header in ipairs(response.headers) do
        if header[1] == "set-cookie" and is_listed(settings.cookie, header[2]:match("^[^=]*")) then
            count = count + 1
            -- The last argument skips a variable that the configuration does not use.
            txn:set_var("txn.auth_cookie_" .. count, header[2], true)
        end
    end
end

local function forward_refusal(txn, response)
    local reply = txn:reply({ status = response.status, body = response.is_truncated and "" or response.body })
    for _, header in ipairs(response.headers) do
        if header[1] ~= SERVICE_ERROR_HEADER and not (response.is_truncated and header[1] == "content-encoding") then
            reply:add_header(header[1], header[2])
        end
    end
    txn:done(reply)
end

-- Returns why an unexpected status is a failure. The status may also be the proxy's own, in place of the service's.
local function explain_status(settings, status)
    if status >= 502 and status <= 504 then
        return "the service is not reachable, or has responded with status " .. status
    end
    local reason = "the response has status " .. status
    if settings.is_own_proxy and (status == 404 or status == 500 or status == 508) then
        return reason .. ". Check that the path of auth-url has an Ingress of its own, without authentication"
    end
    return reason
end

-- Returns the value for txn.auth, or nil and a reason.
local function authenticate(txn, settings)
    local client_headers = subrequest.request_headers(txn)
    if txn:get_var("txn.admitted") then
        replace_headers(txn, settings, client_headers, {})
        return "skipped"
    end
    local response, why = ask(txn, settings, client_headers)
    if not response then
        return nil, why
    end
    local status = response.status
    if settings.forwards_refusal and status >= 500 and not subrequest.header(response.headers, SERVICE_ERROR_HEADER) then
        return nil, "it cannot be reached, does not respond, or has a certificate that is not trusted"
    end
    local is_admitted = status == 200 or (status < 300 and not settings.requires_200)
    local is_replaced = is_listed(settings.replaced_status, tostring(status))
    if not is_admitted and settings.forwards_refusal and status >= 300 and not is_replaced then
        return forward_refusal(txn, response)
    end
    save_cookies(txn, settings, response)
    if is_admitted then
        if not replace_headers(txn, settings, client_headers, headers_for_backend(settings, response.headers)) then
            return nil, "its headers are too large"
        end
        return "admitted"
    end
    if status == 401 then
        local challenge = subrequest.header(response.headers, "www-authenticate")
        if challenge then
            txn:set_var("txn.auth_challenge", challenge)
        end
        return "unauthorized"
    end
    if status == 403 or status < 300 then
        return "forbidden"
    end
    return nil, explain_status(settings, status)
end

core.register_action("external_auth", { "http-req" }, function(txn, settings)
    local result, why = authenticate(txn, parse_settings(settings))
    if result then
        txn:set_var("txn.auth", result)
    else
        txn:set_var("txn.auth_failure", why)
    end
end, 1)
