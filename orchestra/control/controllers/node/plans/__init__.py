"""The decisions of the node controllers: conditions, taints, evictions and the steps of a reboot. Pure."""
