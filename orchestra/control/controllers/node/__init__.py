"""The controllers that react to the state of nodes.

`lifecycle.py` maintains the Ready condition and the taints of nodes, and `taint_eviction.py` deletes the pods
that must leave a node. Both use `health.py`, which tracks the nodes whose agent (Orchestra's kubelet) has
lost its connection to the control plane. `plans/lifecycle.py` has the logic of both controllers, without I/O.
`reboots.py` drains and reboots nodes, one at a time.
"""
