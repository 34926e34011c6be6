-- Stands in for lua-resty-balancer's consistent hash, which Debian does not have. Endpoints never change here.
local Hash = setmetatable({}, require("resty.roundrobin"))
Hash.__index = Hash

function Hash:find(key)
  return self.addresses[ngx.crc32_long(key) % #self.addresses + 1]
end

return Hash
