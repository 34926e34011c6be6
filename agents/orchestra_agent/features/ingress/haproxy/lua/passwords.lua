-- Checks passwords for the ingress proxy's basic authentication. `../policies/basic_auth.py` writes the
-- rules that call these actions.
--
-- A password hash is slow on purpose, and blocks a thread of HAProxy that all routes share. So results are
-- cached, and checks are rationed by budgets of CPU time: one for each client, one for each password file,
-- one for each namespace, and one for the whole proxy.
--
-- This script computes the hashes that crypt(3) lacks. For the others, `check_password` sets txn.password to
-- "crypt". A rule then calls HAProxy's `http_auth`, and `record_password` stores the result. Calling
-- `http_auth` from here would hold the lock that all Lua scripts share.
--
-- Input variables:
--   txn.password_entry: "COST:HASH" for the request's user. COST is the estimated time of a check in ms.
--   txn.client_network: the client's IPv4 address, or its IPv6 /64 network.
-- The result is txn.password: "right", "wrong", "crypt", or "busy" if a budget is used up.

local Cache = require("cache")
local now = require("subrequest").now

-- The time of some hashes grows with the square of the password's length. htpasswd has the same limit.
local PASSWORD_BYTES_MAX = 255
-- `share` is the part of one core that checks may use in the long run, and `burst` is the number of CPU
-- seconds that they may use at once. A client is charged only for wrong passwords. One client cannot use up a
-- file's budget, one file cannot use up its namespace's, and one namespace cannot use up the proxy's.
local CLIENT_BUDGET = { share = 0.05, burst = 1 }
local FILE_BUDGET = { share = 0.15, burst = 1.2 }
local NAMESPACE_BUDGET = { share = 0.2, burst = 1.5 }
local PROXY_BUDGET = { share = 0.3, burst = 0.3 }
-- How many seconds a check may wait for each budget other than the client's.
local WAIT_MAX = 5
local POLL_MS = 20
-- The measured time of a check includes the work of HAProxy's other threads. So it counts only up to this
-- multiple of the estimate, which is enough for a slow machine.
local SLOWDOWN_MAX = 8
local CRYPT_ALPHABET = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

-- By hash, the fingerprint of the password that has matched it. Wrong passwords cannot evict these entries.
local right_passwords = Cache.new(40000)
-- By fingerprint: "wrong", or the time until which another request may still be checking this password.
local attempts = Cache.new(4000)
-- By client, file or namespace, the time at which all of its budget is available again. The last is the proxy's.
local client_debts = Cache.new(4000)
local file_debts = Cache.new(4000)
local namespace_debts = Cache.new(4000)
local proxy_debts = Cache.new(2)

-- Takes CPU seconds from a budget, or returns them if `seconds` is negative.
local function charge(debts, key, budget, seconds)
    debts:set(key, math.max(debts:get(key) or 0, now()) + seconds / budget.share)
end

-- Reserves CPU seconds, and sleeps until they are due. Returns false if that takes longer than `wait_max`.
local function reserve(debts, key, budget, seconds, wait_max)
    local wait = (debts:get(key) or 0) - now() - budget.burst / budget.share
    if wait > wait_max then
        return false
    end
    charge(debts, key, budget, seconds)
    if wait > 0 then
        core.msleep(math.ceil(wait * 1000))
    end
    return true
end

-- Returns the hash of the MD5-based crypt algorithm. `magic` is "$1$", or "$apr1$" for Apache's variant.
local function md5_crypt(converters, password, magic, salt)
    local alternate = converters:digest(password .. salt .. password, "md5")
    local input = password .. magic .. salt .. alternate:rep(#password // 16 + 1):sub(1, #password)
    local bits = #password
    while bits > 0 do
        input = input .. (bits & 1 == 1 and "\0" or password:sub(1, 1))
        bits = bits >> 1
    end
    local digest = converters:digest(input, "md5")
    for round = 0, 999 do
        local middle = (round % 3 > 0 and salt or "") .. (round % 7 > 0 and password or "")
        input = round % 2 == 1 and password .. middle .. digest or digest .. middle .. password
        digest = converters:digest(input, "md5")
    end
    -- The algorithm encodes the digest's bytes in these groups, with the lowest six bits first.
    local encoded = ""
    for _, group in ipairs({ { 1, 7, 13 }, { 2, 8, 14 }, { 3, 9, 15 }, { 4, 10, 16 }, { 5, 11, 6 }, { 12 } }) do
        local number = 0
        for _, position in ipairs(group) do
            number = number << 8 | digest:byte(position)
        end
        for _ = 0, #group do
            encoded = encoded .. CRYPT_ALPHABET:sub(number % 64 + 1, number % 64 + 1)
            number = number >> 6
        end
    end
    return magic .. salt .. "$" .. encoded
end

-- Returns "right" or "wrong", or "crypt" if the hash is one for crypt(3).
local function verify(converters, password, hash)
    local magic, salt = hash:match("^(%$%w+%$)([^$]*)%$")
    if magic == "$apr1$" or magic == "$1$" then
        return md5_crypt(converters, password, magic, salt) == hash and "right" or "wrong"
    end
    local encoded = hash:match("^{S?SHA}(.*)")
    if encoded then
        -- A SHA-1 digest has 20 bytes, and the salt follows it.
        local decoded = converters:b64dec(encoded)
        return converters:sha1(password .. decoded:sub(21)) == decoded:sub(1, 20) and "right" or "wrong"
    end
    return "crypt"
end

-- Returns what both actions need to know about a request, or nil if it has no usable password.
local function describe(txn, file, namespace)
    local cost_ms, hash = txn:get_var("txn.password_entry"):match("^([%d.]+):(.*)")
    local password = txn.f:http_auth_pass()
    if not password or #password > PASSWORD_BYTES_MAX then
        return nil
    end
    return {
        file = file,
        namespace = namespace,
        client = file .. txn:get_var("txn.client_network"),
        hash = hash,
        password = password,
        seconds = tonumber(cost_ms) / 1000,
        -- The caches keep this in place of the password.
        fingerprint = txn.c:digest(hash .. ":" .. password, "sha256"),
    }
end

-- Returns "right" or "wrong" if the result is cached. Waits if another request is checking the same password.
local function cached_result(check)
    while right_passwords:get(check.hash) ~= check.fingerprint do
        local attempt = attempts:get(check.fingerprint)
        if attempt == "wrong" then
            return "wrong"
        end
        if not attempt or attempt < now() then
            return nil
        end
        core.msleep(POLL_MS)
    end
    return "right"
end

local function record(txn, check, result)
    local measured = os.clock() - txn:get_var("txn.password_started_us") / 1e6
    local correction = math.min(measured, check.seconds * SLOWDOWN_MAX) - check.seconds
    charge(proxy_debts, "", PROXY_BUDGET, correction)
    charge(namespace_debts, check.namespace, NAMESPACE_BUDGET, correction)
    charge(file_debts, check.file, FILE_BUDGET, correction)
    if result == "right" then
        right_passwords:set(check.hash, check.fingerprint)
        attempts:set(check.fingerprint, 0)
        charge(client_debts, check.client, CLIENT_BUDGET, -check.seconds)
    else
        attempts:set(check.fingerprint, "wrong")
        charge(client_debts, check.client, CLIENT_BUDGET, correction)
    end
end

local function check_password(txn, check)
    local result = cached_result(check)
    if result then
        return result
    end
    if not reserve(client_debts, check.client, CLIENT_BUDGET, check.seconds, 0) then
        return "busy"
    end
    attempts:set(check.fingerprint, now() + WAIT_MAX)
    local is_admitted = reserve(file_debts, check.file, FILE_BUDGET, check.seconds, WAIT_MAX)
        and reserve(namespace_debts, check.namespace, NAMESPACE_BUDGET, check.seconds, WAIT_MAX)
        and reserve(proxy_debts, "", PROXY_BUDGET, check.seconds, WAIT_MAX)
    if not is_admitted then
        attempts:set(check.fingerprint, 0)
        return "busy"
    end
    txn:set_var("txn.password_started_us", math.floor(os.clock() * 1e6))
    result = verify(txn.c, check.password, check.hash)
    if result ~= "crypt" then
        record(txn, check, result)
    end
    return result
end

-- The arguments of both actions are names for the password file and for its namespace.
core.register_action("check_password", { "http-req" }, function(txn, file, namespace)
    local check = describe(txn, file, namespace)
    txn:set_var("txn.password", check and check_password(txn, check) or "wrong")
end, 2)

core.register_action("record_password", { "http-req" }, function(txn, file, namespace)
    local result = txn:get_var("txn.crypt") == "right" and "right" or "wrong"
    record(txn, describe(txn, file, namespace), result)
    txn:set_var("txn.password", result)
end, 2)
