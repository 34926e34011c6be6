-- A cache of bounded size for the ingress proxy's Lua scripts.
--
-- It keeps two generations of entries. When the young one is full, it becomes the old one, and the previous
-- old one is dropped. An entry that is read moves back to the young generation. This approximates an LRU
-- cache without any bookkeeping per entry.

local Cache = {}
Cache.__index = Cache

-- Creates a cache whose entries have a total size of at most about `size_max`.
function Cache.new(size_max)
    return setmetatable({ generation_size_max = size_max / 2, young = {}, old = {}, young_size = 0 }, Cache)
end

-- Stores a value. `size` is in the unit of `size_max`, and is 1 by default.
function Cache:set(key, value, size)
    size = size or 1
    local replaced = self.young[key]
    self.young_size = self.young_size + size - (replaced and replaced.size or 0)
    if self.young_size > self.generation_size_max then
        self.old = self.young
        self.young = {}
        self.young_size = size
    end
    self.young[key] = { value = value, size = size }
end

-- Returns a value, or nil.
function Cache:get(key)
    local entry = self.young[key]
    if not entry then
        entry = self.old[key]
        if not entry then
            return nil
        end
        self:set(key, entry.value, entry.size)
    end
    return entry.value
end

return Cache
