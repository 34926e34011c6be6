-- Replaces an error response by a page from another backend, for the ingress proxy.
-- `../policies/error_pages.py` writes the rules that call this action.
--
-- Input variables:
--   txn.page_status: the status of the response to replace.
--   txn.page_challenge: that response's WWW-Authenticate header, if it is an endpoint's.
--   txn.page_request: the headers of the client's request.
--   txn.page_target: the page's path and query, with the placeholders {status} and {originalStatus}.
--   txn.page_header1, txn.page_header2, ...: further headers, each as "name: value".

local subrequest = require("subrequest")

local TIMEOUT = 10
-- The page and its headers have to fit into one of HAProxy's buffers.
local PAGE_BYTES_MAX = 28 * 1024
-- The auxiliary backend sets this header in each response that comes from an endpoint.
local PAGE_HEADER = "x-orchestra-page"
-- These headers are about the resource that the client has asked for, and would lead to an incomplete page.
local CONDITIONS = {
    ["if-match"] = true,
    ["if-modified-since"] = true,
    ["if-none-match"] = true,
    ["if-range"] = true,
    ["if-unmodified-since"] = true,
    ["range"] = true,
}

local function page_request_headers(txn, status, status_header)
    local own = {}
    while true do
        local name, value = (txn:get_var("txn.page_header" .. #own + 1) or ""):match("^([^:]+): (.*)$")
        if not name then
            break
        end
        own[#own + 1] = { name, value }
    end
    if status_header ~= ":" then
        own[#own + 1] = { status_header, tostring(status) }
    end
    local headers = {}
    for name, value in (txn:get_var("txn.page_request") or ""):gmatch("([^:\r\n]+): ([^\r\n]*)\r\n") do
        if not CONDITIONS[name] and not subrequest.header(own, name) then
            headers[#headers + 1] = { name, value }
        end
    end
    for _, header in ipairs(own) do
        if header[2] ~= "" then
            headers[#headers + 1] = header
        end
    end
    return headers
end

-- The arguments are the name of the pages' backend, the name of the header for the status (":" for none), and
-- whose status the client gets: "page" or "original". The latter may be followed by rewrites, such as ",401=302".
core.register_action("error_page", { "http-req", "http-res" }, function(txn, backend, status_header, status_source)
    local status = txn:get_var("txn.page_status")
    local new_status = tonumber(status_source:match("," .. status .. "=(%d+)") or status)
    local placeholders = { ["{status}"] = tostring(new_status), ["{originalStatus}"] = tostring(status) }
    local page = subrequest.send({
        backend = backend,
        method = "GET",
        target = (txn:get_var("txn.page_target"):gsub("{%a+}", placeholders)),
        headers = page_request_headers(txn, status, status_header),
        timeout = TIMEOUT,
        body_bytes_max = PAGE_BYTES_MAX,
    })
    if not page or page.is_truncated or not subrequest.header(page.headers, PAGE_HEADER) then
        return
    end
    local reply = { status = status_source == "page" and page.status or new_status, headers = {}, body = page.body }
    local size = #page.body
    for _, header in ipairs(page.headers) do
        local name, value = header[1], header[2]
        if name ~= PAGE_HEADER then
            reply.headers[name] = reply.headers[name] or {}
            table.insert(reply.headers[name], value)
            size = size + #name + #value + 8
        end
    end
    -- Without this header, a browser would not ask for the password.
    local challenge = txn:get_var("txn.page_challenge")
    if status == 401 and challenge then
        reply.headers["www-authenticate"] = { challenge }
    end
    if size <= PAGE_BYTES_MAX then
        txn:done(reply)
    end
end, 3)
