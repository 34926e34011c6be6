"""Pure functions, without I/O, for the node controllers: conditions, taints and evictions."""
