"""The controllers that react to the state of nodes.

`lifecycle.py` maintains the Ready condition and the taints of nodes, and `taint_eviction.py` deletes the pods
that must leave a node. `plans/lifecycle.py` has the logic of both.
"""
