"""The scheduler's decisions: which pod is next, which node it gets, and which pods are evicted for it.

The package does no I/O. Start with `cycle`, which chooses a node by running the plugins.
"""
