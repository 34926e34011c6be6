-- An HTTP client for the ingress proxy's other Lua scripts, such as the one for external authentication.
--
-- A subrequest is a request that the proxy makes on its own while it handles a client's request. It goes to
-- a Unix socket of this same HAProxy, whose frontend passes it to an auxiliary backend (see
-- `../subrequests.py`). That backend has the endpoints, TLS and retries, so this client speaks only plain
-- HTTP/1.1, and only with HAProxy, which has already validated the response's syntax.

local subrequest = {}

local SOCKET = "unix@../sockets/subrequests"
-- These headers tell the frontend the auxiliary backend's key, and the client's address.
local BACKEND_HEADER = "x-orchestra-backend"
local CLIENT_HEADER = "x-orchestra-client"
-- The frontend responds with this header if it does not know the backend's key.
local UNKNOWN_BACKEND_HEADER = "x-orchestra-unknown-backend"
-- Just after a reload, the old worker and the new one both accept connections on the socket, and only one of
-- them may know the backend. So such a subrequest is repeated.
local ATTEMPTS_MAX = 20
local RETRY_PAUSE_MS = 25
-- How many seconds `send_without_waiting` may take if HAProxy is at its limit of connections.
local HANDOVER_TIMEOUT = 0.2
-- A body is read in pieces of this size, and the deadline is checked before each piece.
local PIECE_BYTES = 16384

-- The headers that describe one connection or the framing of one message, and so are never copied.
local HOP_BY_HOP = {
    ["connection"] = true,
    ["content-length"] = true,
    ["expect"] = true,
    ["http2-settings"] = true,
    ["keep-alive"] = true,
    ["proxy-connection"] = true,
    ["te"] = true,
    ["trailer"] = true,
    ["transfer-encoding"] = true,
    ["upgrade"] = true,
    [BACKEND_HEADER] = true,
    [CLIENT_HEADER] = true,
    -- `spool.lua` marks a request that it has buffered with this header.
    ["x-orchestra-spool"] = true,
}

-- Returns the time in seconds.
function subrequest.now()
    local time = core.now()
    return time.sec + time.usec / 1e6
end

-- Returns the first value of a header in a list of {name, value}, or nil. Names are in lower case.
function subrequest.header(headers, name)
    for _, header in ipairs(headers) do
        if header[1] == name then
            return header[2]
        end
    end
    return nil
end

-- Returns the end-to-end headers of the client's request as a list of {name, value}, in their order.
function subrequest.request_headers(txn)
    local headers = {}
    for name, value in txn.f:req_hdrs():gmatch("([^:\r\n]+): ([^\r\n]*)\r\n") do
        if not HOP_BY_HOP[name] then
            headers[#headers + 1] = { name, value }
        end
    end
    return headers
end

-- Returns the request's bytes, or nil if one of its texts could change where a line or the request ends.
local function serialize(request)
    if not request.method:find("^[!-~]+$") or not request.target:find("^/[^%c ]*$") then
        return nil
    end
    local lines = {
        request.method .. " " .. request.target .. " HTTP/1.1",
        BACKEND_HEADER .. ": " .. request.backend,
        CLIENT_HEADER .. ": " .. (request.client or ""),
    }
    for _, header in ipairs(request.headers) do
        if not header[1]:find("^[^%c :]+$") or not header[2]:find("^[^\r\n\0]*$") then
            return nil
        end
        if not HOP_BY_HOP[header[1]:lower()] then
            lines[#lines + 1] = header[1] .. ": " .. header[2]
        end
    end
    if request.body then
        lines[#lines + 1] = "content-length: " .. #request.body
    end
    return table.concat(lines, "\r\n") .. "\r\n\r\n" .. (request.body or "")
end

-- Reads a line ("*l") or a number of bytes. Returns nil if the connection ends or the deadline has passed.
local function receive(connection, what)
    if subrequest.now() >= connection.deadline then
        return nil
    end
    local data = connection.socket:receive(what)
    if data and what ~= "*l" and #data < what then
        return nil
    end
    return data
end

-- Reads a status line and its headers. Returns the status and the list of all headers, or nil.
local function read_head(connection)
    local status = tonumber((receive(connection, "*l") or ""):match("^HTTP/1%.%d (%d%d%d)") or "")
    local headers = {}
    while status do
        local line = receive(connection, "*l")
        if line == "" then
            return status, headers
        end
        local name, value = (line or ""):match("^([^:]+): ?(.*)$")
        if not name then
            return nil
        end
        headers[#headers + 1] = { name:lower(), value }
    end
    return nil
end

-- Appends the next `count` bytes to `body.pieces`, as far as `body.room` allows. Returns whether all were.
local function read_bytes(connection, count, body)
    while count > 0 do
        local size = math.min(count, body.room, PIECE_BYTES)
        local piece = size > 0 and receive(connection, size)
        if not piece then
            return false
        end
        body.pieces[#body.pieces + 1] = piece
        body.room = body.room - size
        count = count - size
    end
    return true
end

local function read_chunks(connection, body)
    while true do
        local size = tonumber((receive(connection, "*l") or ""):match("^%x+") or "", 16)
        if size == 0 then
            return true
        end
        if not size or not read_bytes(connection, size, body) or not receive(connection, "*l") then
            return false
        end
    end
end

-- Reads a body that ends with the connection.
local function read_until_closed(connection, body)
    while body.room > 0 and subrequest.now() < connection.deadline do
        local piece = connection.socket:receive(math.min(body.room, PIECE_BYTES))
        if not piece then
            return subrequest.now() < connection.deadline
        end
        body.pieces[#body.pieces + 1] = piece
        body.room = body.room - #piece
    end
    return false
end

local function read_response(connection, request)
    local status, headers
    repeat
        status, headers = read_head(connection)
        if not status then
            return nil
        end
    until status >= 200
    local body = { pieces = {}, room = request.body_bytes_max or 0 }
    local length = tonumber(subrequest.header(headers, "content-length") or "")
    local is_complete
    if request.method == "HEAD" or status == 204 or status == 304 then
        is_complete = true
    elseif length then
        is_complete = read_bytes(connection, length, body)
    elseif body.room > 0 and subrequest.header(headers, "transfer-encoding") then
        is_complete = read_chunks(connection, body)
    else
        is_complete = read_until_closed(connection, body)
    end
    local response = {
        status = status,
        headers = {},
        body = table.concat(body.pieces),
        is_truncated = not is_complete,
    }
    for _, header in ipairs(headers) do
        if not HOP_BY_HOP[header[1]] then
            response.headers[#response.headers + 1] = header
        end
    end
    return response
end

local function exchange(bytes, request, deadline)
    local socket = core.tcp()
    socket:settimeout(math.max(deadline - subrequest.now(), 0.001))
    local response
    if socket:connect(SOCKET) and socket:send(bytes) then
        response = read_response({ socket = socket, deadline = deadline }, request)
    end
    -- The request asks for no `connection: close`, because HAProxy runs a full garbage collection after each
    -- socket that the peer has closed first.
    socket:close()
    return response
end

-- Sends a subrequest, and waits for its response. It yields, so call it from an action, a service or a task.
--
-- The fields of `request`:
--   backend: the key of an auxiliary backend.
--   client: the IP address that this backend sees as `src`. It is optional.
--   method, target: the request line. The target is a path with an optional query.
--   headers: a list of {name, value}, which has to include the Host header.
--   body: an optional string.
--   timeout: the limit in seconds for the response's headers, and for each pause in its body. No further
--     piece of the body is read once this time has passed.
--   body_bytes_max: how much of the response's body to read. The default is 0.
--
-- Returns {status, headers, body, is_truncated}, or nil and a reason. The headers are a list of {name, value}
-- with names in lower case. If the backend has no endpoint or cannot be reached, the response is HAProxy's own
-- error page, with the status 502, 503 or 504.
function subrequest.send(request)
    local bytes = serialize(request)
    if not bytes then
        return nil, "the request has a character that HTTP does not allow"
    end
    local deadline = subrequest.now() + request.timeout
    for _ = 1, ATTEMPTS_MAX do
        local response = exchange(bytes, request, deadline)
        if not response then
            return nil, "there was no response in time"
        end
        if not subrequest.header(response.headers, UNKNOWN_BACKEND_HEADER) then
            return response
        end
        core.msleep(RETRY_PAUSE_MS)
    end
    return nil, "the proxy's configuration has changed"
end

-- Sends a subrequest, and ignores its response. It waits only until HAProxy's own socket has taken the bytes.
-- The auxiliary backend needs `no option abortonclose`. `request` is as for `send`, without the limits.
function subrequest.send_without_waiting(request)
    local bytes = serialize(request)
    if not bytes then
        return
    end
    local socket = core.tcp()
    socket:settimeout(HANDOVER_TIMEOUT)
    if socket:connect(SOCKET) then
        socket:send(bytes)
    end
    socket:close()
end

return subrequest
