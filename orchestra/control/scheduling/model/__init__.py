"""The scheduler's in-memory model of the cluster. The package does no I/O and reads no clock.

cluster_view      all nodes, and the pods that are placed on them
nodes             one node
pod_shape         the fields of a pod that affect scheduling
placement_rules   pod affinity terms and topology spread constraints
topology_counts   the number of pods that match such a rule in each topology domain
node_sets         sets of nodes as bitmasks, so that a decision need not visit each node
"""
