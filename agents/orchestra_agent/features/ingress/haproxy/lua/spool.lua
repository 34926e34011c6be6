-- Stores a request body that arrives in chunks, and sends the request on with a Content-Length. For a route
-- that does not buffer requests, it only enforces the limit on the body's size.
--
-- This implements nginx's request buffering for the ingress proxy. `../frontends/spool.py` explains how a
-- request gets here. Both connections of this service lead to HAProxy itself, so it reads only well-formed
-- HTTP/1.1. Each connection begins with a header of the PROXY protocol, and carries one request.

-- The value of this header is "SOCKET BODY_BYTES_MAX:MODE:ACCESS:TIMEOUT DISK_BYTES_MAX OWNER=SHARE...".
-- MODE is "required", "preferred" or "streamed". ACCESS is "guarded" if the route needs a probe. TIMEOUT is for
-- HAProxy. Each OWNER is a client or a namespace, whose files may take that SHARE of DISK_BYTES_MAX.
local INSTRUCTIONS_HEADER = "x-orchestra-spool"
-- The agent sets this variable to the path of the pod's volume "spool", which is on the node's disk.
local DISK_FOLDER = os.getenv("VOLUME_SPOOL")
-- A pod that an older agent has started lacks that volume. It can write only to this folder, which is in memory.
local MEMORY_FOLDER = "../sockets"
local MEMORY_FOLDER_BYTES_MAX = 64 << 20
-- A body up to this size stays in memory.
local MEMORY_BYTES_MAX = 65536
local PIECE_BYTES = 32768
local CHUNKED = "transfer-encoding: chunked"
-- The second pass through HAProxy enforces the route's timeouts. This is about the longest that a socket allows.
local NO_TIMEOUT_SECONDS = 2000000
local SWEEP_SECONDS = 5
-- A route's backend responds to a probe with this status if it admits the request.
local ADMITTED_STATUS = 299
local PROBE_TIMEOUT_SECONDS = 120

-- The size of the files that this process has open, by their owner. Every file also belongs to EVERYBODY.
local disk_bytes = {}
local EVERYBODY = "*"

-- A stored body. Its first `file_bytes` bytes are in `file`, and the rest is in the list `pieces`.
local Body = {}
Body.__index = Body

-- `quotas` has the disk space that each of the body's owners may take.
function Body.new(quotas)
    return setmetatable({ quotas = quotas, pieces = {}, bytes = 0, file_bytes = 0 }, Body)
end

function Body:charge(bytes)
    for owner in pairs(self.quotas) do
        local used = (disk_bytes[owner] or 0) + bytes
        disk_bytes[owner] = used > 0 and used or nil
    end
    self.file_bytes = self.file_bytes + bytes
end

function Body:has_room(bytes)
    for owner, quota in pairs(self.quotas) do
        if (disk_bytes[owner] or 0) + bytes > quota then
            return false
        end
    end
    return true
end

-- Frees the disk space. If HAProxy ends the service because the client has left, the garbage collector does.
function Body:close()
    if self.file then
        self.file:close()
        self.file = nil
        self:charge(-self.file_bytes)
    end
end
Body.__gc = Body.close

core.register_task(function()
    while true do
        core.sleep(SWEEP_SECONDS)
        if disk_bytes[EVERYBODY] then
            collectgarbage()
        end
    end
end)

local function open_nameless_file(applet)
    local path = (DISK_FOLDER or MEMORY_FOLDER) .. "/" .. applet.f:uuid()
    local file = io.open(path, "w+b")
    if file then
        -- Without a name, the file disappears even if HAProxy is killed.
        os.remove(path)
        file:setvbuf("no")
    end
    return file
end

-- Appends a piece. Returns false if there is no room on the disk. The body is complete up to here even then.
function Body:append(piece, applet)
    self.pieces[#self.pieces + 1] = piece
    self.bytes = self.bytes + #piece
    local unwritten = self.bytes - self.file_bytes
    if unwritten <= MEMORY_BYTES_MAX then
        -- Many tiny chunks must not become as many strings.
        if #self.pieces > 256 then
            self.pieces = { table.concat(self.pieces) }
        end
        return true
    end
    self.file = self.file or open_nameless_file(applet)
    if not (self.file and self:has_room(unwritten) and self.file:write(table.concat(self.pieces))) then
        return false
    end
    self.pieces = {}
    self:charge(unwritten)
    return true
end

-- Sends the body, and frees it. Returns whether all of it was sent.
function Body:send(socket)
    local left = self.file_bytes
    if left > 0 then
        self.file:seek("set")
    end
    while left > 0 do
        local piece = self.file:read(math.min(left, PIECE_BYTES))
        if not (piece and socket:send(piece)) then
            break
        end
        left = left - #piece
    end
    self:close()
    local rest = table.concat(self.pieces)
    return left == 0 and (rest == "" or socket:send(rest) ~= nil)
end

local function read_instructions(request, line)
    local socket_name, body, mode, access, disk = line:match(": ([%w.-]+) (%d+):(%l+):(%l+):%d+ (%d+)")
    request.socket_name = socket_name
    request.body_bytes_max = tonumber(body)
    request.mode = mode
    request.needs_probe = access == "guarded"
    local total = math.min(tonumber(disk), DISK_FOLDER and math.maxinteger or MEMORY_FOLDER_BYTES_MAX)
    request.quotas = { [EVERYBODY] = total }
    for owner, share in line:gmatch("(%S+)=([%d.]+)") do
        request.quotas[owner] = total * tonumber(share)
    end
end

-- Reads the request's head. Returns nil if the connection ends before it is complete.
local function read_request(applet)
    -- The 16 bytes end with the length of the rest of the PROXY protocol's header.
    local start = applet:receive(16)
    if #start < 16 then
        return nil
    end
    local request = { proxy_header = start .. applet:receive((string.unpack(">I2", start, 15))), lines = {} }
    while true do
        local line = applet:getline()
        local name = (line:match("^([%w-]+):") or ""):lower()
        if line == "\r\n" then
            return request
        elseif line:sub(-1) ~= "\n" then
            return nil
        elseif name == INSTRUCTIONS_HEADER then
            read_instructions(request, line)
        elseif name == "transfer-encoding" then
            request.is_chunked = true
        elseif name == "expect" then
            request.awaits_continue = true
        elseif name ~= "connection" and name ~= "content-length" and name ~= "trailer" then
            request.lines[#request.lines + 1] = line
        end
    end
end

-- Returns a function that returns the body's next piece, "" at its end, or nil if the client has left.
local function chunk_reader(applet)
    local left = 0
    return function()
        if left == 0 then
            left = tonumber(applet:getline():match("^(%x+).*\n$") or "", 16)
            if not left then
                return nil
            elseif left == 0 then
                -- As nginx does, this drops any trailers.
                local line
                repeat
                    line = applet:getline()
                until #line <= 2
                return line == "\r\n" and "" or nil
            end
        end
        local size = math.min(left, PIECE_BYTES)
        local piece = applet:receive(size)
        left = left - size
        if #piece < size or (left == 0 and applet:getline() ~= "\r\n") then
            return nil
        end
        return piece
    end
end

-- Responds in place of the route. The header x-orchestra-refused makes the first pass log and count the request.
local function refuse(applet, status, why)
    local page = status .. ": " .. why .. "\n"
    local head = "HTTP/1.1 %d \r\ncontent-type: text/plain\r\ncontent-length: %d\r\nconnection: close\r\n"
        .. "x-orchestra-refused: 1\r\n\r\n"
    applet:send(head:format(status, #page) .. page)
end

-- Passes the response on as it arrives. A socket can only wait for a line or for a number of bytes, so this
-- has to follow the chunks. Returns the status, or nil if there is no response. A response with `kept_status` is
-- not passed on.
local function relay_response(socket, applet, kept_status)
    local status, is_chunked, length
    repeat
        local lines = {}
        repeat
            local line = socket:receive("*l")
            if not line then
                return nil
            end
            is_chunked = is_chunked or line:lower() == CHUNKED
            length = length or tonumber(line:lower():match("^content%-length: (%d+)$") or "")
            lines[#lines + 1] = line .. "\r\n"
        until line == ""
        status = tonumber(lines[1]:match(" (%d+)"))
        if status == kept_status then
            return status
        end
        applet:send(table.concat(lines))
    until status >= 200
    -- The bytes up to the end of the current chunk. HAProxy keeps the connection open after an early response, so a
    -- length has to be honored. Otherwise the response ends with the connection.
    local left = is_chunked and 0 or length or math.maxinteger
    while is_chunked or left > 0 do
        local piece
        if left == 0 then
            local line = socket:receive("*l")
            local size = tonumber((line or ""):match("^%x+$") or "0", 16)
            left = size > 0 and size + #"\r\n" or 0
            piece = line and line .. "\r\n"
        else
            piece = socket:receive(math.min(left, PIECE_BYTES))
            left = left - #(piece or "")
        end
        if not piece or piece == "" then
            break
        end
        applet:send(piece)
    end
    return status
end

local function too_large(request, bytes)
    return request.body_bytes_max > 0 and bytes > request.body_bytes_max
end

local function refuse_as_too_large(applet, request)
    local why = "the request's body is larger than the route's limit of %d bytes"
    refuse(applet, 413, why:format(request.body_bytes_max))
end

-- Sends what is stored as one chunk, and then the rest as it arrives. Returns false if no response can follow.
local function send_in_chunks(socket, applet, request, body, next_piece)
    local bytes = body.bytes
    -- An empty chunk would end the body.
    local is_open = bytes == 0 or (socket:send(("%x\r\n"):format(bytes)) and body:send(socket) and socket:send("\r\n"))
    while is_open do
        local piece = next_piece()
        if not piece then
            return false
        end
        bytes = bytes + #piece
        if too_large(request, bytes) then
            refuse_as_too_large(applet, request)
            return false
        end
        -- The empty piece becomes the last chunk.
        is_open = socket:send(("%x\r\n"):format(#piece) .. piece .. "\r\n") and piece ~= ""
    end
    return true
end

-- Sends the request's head to its frontend again. `stage` is the value of INSTRUCTIONS_HEADER, which keeps the
-- frontend from sending the request here again. Returns whether the head was sent.
local function send_head(socket, request, framing, stage)
    local head = ("%s\r\n%s: %s\r\nconnection: close\r\n\r\n"):format(framing, INSTRUCTIONS_HEADER, stage)
    return socket:connect("unix@../sockets/" .. request.socket_name)
        and socket:send(request.proxy_header .. table.concat(request.lines) .. head)
end

local function refuse_as_unanswered(applet)
    refuse(applet, 502, "the backend has closed the connection or sent an invalid response")
end

-- Returns whether the route admits the request. Otherwise the client has got the route's refusal. The probe's body
-- never ends, so if the route has changed and forwards the probe, the application sees an aborted upload.
local function probe(applet, request)
    local socket = core.tcp()
    socket:settimeout(PROBE_TIMEOUT_SECONDS)
    local status = send_head(socket, request, CHUNKED, "probe") and relay_response(socket, applet, ADMITTED_STATUS)
    socket:close()
    if not status then
        refuse_as_unanswered(applet)
    end
    return status == ADMITTED_STATUS
end

-- Forwards the request, and relays its response. `next_piece` is nil if the whole body is stored.
local function forward(applet, request, body, next_piece)
    local framing = next_piece and CHUNKED or "content-length: " .. body.bytes
    local socket = core.tcp()
    socket:settimeout(NO_TIMEOUT_SECONDS)
    local awaits_response = true
    if send_head(socket, request, framing, request.is_admitted and "admitted" or "unchecked") then
        if next_piece then
            awaits_response = send_in_chunks(socket, applet, request, body, next_piece)
        else
            -- Sending fails if the response has come early. That response is still relayed.
            body:send(socket)
        end
    end
    if awaits_response and not relay_response(socket, applet, nil) then
        refuse_as_unanswered(applet)
    end
    socket:close()
end

local function refuse_for_lack_of_room(applet)
    local cause = DISK_FOLDER and "" or ", because it gets its disk volume only when it next restarts"
    refuse(applet, 507, "the proxy has no room to buffer this body" .. cause .. ": send a Content-Length")
end

local function store_and_forward(applet, request, body)
    if not request.is_chunked then
        return forward(applet, request, body, nil)
    end
    if request.awaits_continue then
        applet:send("HTTP/1.1 100 Continue\r\n\r\n")
    end
    local next_piece = chunk_reader(applet)
    if request.mode == "streamed" then
        return forward(applet, request, body, next_piece)
    end
    for piece in next_piece do
        if piece == "" then
            return forward(applet, request, body, nil)
        elseif too_large(request, body.bytes + #piece) then
            return refuse_as_too_large(applet, request)
        end
        if request.needs_probe and not request.is_admitted and body.bytes + #piece > MEMORY_BYTES_MAX then
            request.is_admitted = probe(applet, request)
            if not request.is_admitted then
                return
            end
        end
        if not body:append(piece, applet) then
            if request.mode == "required" then
                return refuse_for_lack_of_room(applet)
            end
            return forward(applet, request, body, next_piece)
        end
    end
end

core.register_service("spool", "tcp", function(applet)
    local request = read_request(applet)
    if request then
        local body = Body.new(request.quotas)
        store_and_forward(applet, request, body)
        body:close()
    end
end)
