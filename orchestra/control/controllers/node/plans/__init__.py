"""Pure functions, without I/O, for the node controllers: conditions, taints, evictions and reboots.

Unlike Kubernetes, Orchestra can coordinate the reboots of nodes, so that they happen one at a time.
"""
