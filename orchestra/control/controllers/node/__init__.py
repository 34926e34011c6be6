"""The controllers that react to the state of nodes.

`lifecycle` maintains the Ready condition and the taints of nodes, and `taint_eviction` deletes the pods that
must leave a node. Both use `health`, which tracks the nodes whose agents are disconnected. Start with
`plans.lifecycle`, which has the rules. `reboots` drains and reboots nodes, one at a time.
"""
