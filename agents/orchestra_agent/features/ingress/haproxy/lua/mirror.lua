-- Sends a copy of a request to a mirror, for the ingress proxy. `../policies/mirrors.py` writes the rule that
-- calls this action, and sets txn.mirror_target to the copy's path and query.

local subrequest = require("subrequest")

-- With larger headers, HAProxy's buffer may be full before it has a body of the largest allowed size.
local HEADER_BYTES_MAX = 6000

-- Returns the request's body, or nil if it is too large or has not arrived completely.
local function whole_body(txn, bytes_max)
    local body = txn.f:req_body() or ""
    if #body > bytes_max then
        return nil
    end
    local declared = txn.f:req_hdr_val("content-length")
    local is_whole
    if declared then
        is_whole = #body == declared
    elseif (txn.f:req_fhdr("content-type") or ""):find("^application/grpc") then
        -- The rule has not waited for this body. A gRPC message has a prefix of five bytes with its length.
        is_whole = #body >= 5 and #body == 5 + string.unpack(">I4", body, 2)
    else
        is_whole = body == "" or #txn.f:req_hdrs() <= HEADER_BYTES_MAX
    end
    return is_whole and body or nil
end

-- The arguments are the name of the mirror's backend, and the limit on the body's size, or 0 to omit the body.
core.register_action("mirror", { "http-req" }, function(txn, backend, bytes_max)
    local body = ""
    if bytes_max ~= "0" then
        body = whole_body(txn, tonumber(bytes_max))
    end
    if not body then
        return
    end
    local method = txn.sf:method()
    local has_no_body = body == "" and (method == "GET" or method == "HEAD")
    subrequest.send_without_waiting({
        backend = backend,
        method = method,
        target = txn:get_var("txn.mirror_target") or "/",
        headers = subrequest.request_headers(txn),
        body = not has_no_body and body or nil,
    })
end, 2)
