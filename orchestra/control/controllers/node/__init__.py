"""The controllers that react to the state of nodes.

`lifecycle` keeps the conditions and taints of nodes, and `taint_eviction` deletes the pods that must leave a
node. Both use `health`, which tracks the lost nodes. `reboots` drains and reboots nodes, one at a time.
"""
