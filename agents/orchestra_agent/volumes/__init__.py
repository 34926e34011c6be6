"""A pod's volumes and its other directories on the node.

A pod's worker calls `pod_volumes.py`, which uses `sources` for the volumes that end with the pod and
`persistent_volumes` for those that outlive it. `mounts.py` turns volumes into a container's mounts, and
`tokens` provides ServiceAccount tokens.
"""
