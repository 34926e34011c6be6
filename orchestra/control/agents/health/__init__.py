"""Tracks the health of the connections between agents and masters.

An *agent* is a node's daemon, like the kubelet, and a *master* is a control plane server. Each node has a
*lease* from the masters. If it expires, the node kills the pods of which two copies must never run at once,
such as those of StatefulSets, so that their replacements can safely start on other nodes.

`leases` renews a node's lease with each heartbeat, and `lease_extension` lengthens the leases in a large
cluster. `crash_detection` distinguishes a crashed agent, whose pods still run, from a lost machine.
`master_reachability` records which masters the nodes cannot reach.

What happens to a lost node is decided in `control/controllers/node`.
"""
