"""Tracks the health of the connections between agents and masters.

An *agent* is a node's daemon, like the kubelet, and a *master* is a control plane server. Unlike in
Kubernetes, a node's *lease* is not a Lease object, but a deadline that the masters extend at each heartbeat.
If it passes, the agent kills the pods of StatefulSets and others that must not run at the same time as their
replacements. The replacements can then safely start on other nodes.

`leases` renews the leases. `lease_extension` makes them last longer in a large cluster, where agents need
more time to reconnect after a master fails. `crash_detection` distinguishes a crashed agent, whose pods still
run, from a lost machine. `master_reachability` records which masters the nodes cannot reach.

What happens to a lost node is decided in `control/controllers/node`.
"""
