"""The controllers that react to the state of nodes.

`lifecycle` maintains the Ready condition and the taints of nodes, and `taint_eviction` deletes the pods that
must leave a node. Both use `health`, which tracks the nodes whose agent (Orchestra's kubelet) has lost its
connection to the control plane. Start with `plans.lifecycle`, which decides on the condition and the taints.
`reboots` drains and reboots nodes, one at a time.
"""
