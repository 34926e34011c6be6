-- Stands in for lua-resty-balancer's round robin, which Debian does not have. All weights are equal.
local RoundRobin = {}
RoundRobin.__index = RoundRobin

function RoundRobin:new(nodes)
  local made = setmetatable({ turn = 0 }, self)
  made:reinit(nodes)
  return made
end

function RoundRobin:reinit(nodes)
  self.nodes = nodes
  self.addresses = {}
  for address in pairs(nodes) do
    table.insert(self.addresses, address)
  end
  table.sort(self.addresses)
end

function RoundRobin:find()
  self.turn = self.turn % #self.addresses + 1
  return self.addresses[self.turn]
end

return RoundRobin
