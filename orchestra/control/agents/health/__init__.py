"""Tracks the health of the connections between agents and masters.

An *agent* is a node's daemon, like the kubelet, and a *master* is a control plane server. An agent runs pods
that must never run twice, such as those of StatefulSets, only while it holds a *lease* from the masters.

`leases` renews a node's lease with each heartbeat, and `lease_extension` lengthens the leases in a large
cluster. `crash_detection` distinguishes a crashed agent, whose pods still run, from a lost machine.
`master_reachability` records which masters the nodes cannot reach.

What happens to a lost node is decided in `control/controllers/node`.
"""
