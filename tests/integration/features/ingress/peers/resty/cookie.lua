-- Stands in for lua-resty-cookie, which Debian does not have. ingress-nginx chooses the attributes.
local Cookie = {}

function Cookie:new()
  return self
end

function Cookie:get(name)
  return ngx.var["cookie_" .. name]
end

function Cookie:set(cookie)
  local parts = { cookie.key .. "=" .. cookie.value }
  local valued = { expires = "Expires", max_age = "Max-Age", domain = "Domain", path = "Path", samesite = "SameSite" }
  for field, name in pairs(valued) do
    if cookie[field] then
      table.insert(parts, name .. "=" .. cookie[field])
    end
  end
  for field, name in pairs({ secure = "Secure", httponly = "HttpOnly" }) do
    if cookie[field] then
      table.insert(parts, name)
    end
  end
  ngx.header["Set-Cookie"] = table.concat(parts, "; ")
  return true
end

return Cookie
