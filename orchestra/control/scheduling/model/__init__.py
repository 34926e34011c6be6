"""The scheduler's in-memory model of the cluster. The package does no I/O and reads no clock.

`cluster_view` holds the `nodes` and the pods that are placed on them. A pod is reduced to its `pod_shape`:
the fields that affect scheduling, including its pod affinity and topology spread (`placement_rules`).
`topology_counts` counts the pods that match those rules. Sets of nodes are bitmasks (`node_sets`), so that a
decision need not visit each node.
"""
