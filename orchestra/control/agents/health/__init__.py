"""Tracks the health of the connections between agents and masters.

A node's lease is a deadline that the masters extend at each heartbeat. If the deadline passes, the agent
kills each pod that must not run at the same time as its replacement, such as a StatefulSet's pod. The
replacements can then safely start on other nodes.

`leases` renews the leases. `lease_extension` makes them last longer in a large cluster, where agents need
more time to reconnect after a master fails. `lease_duration` honors the longer leases of earlier leaders.
`crash_detection` distinguishes a crashed agent, whose pods still run, from a lost machine.
`master_reachability` records which masters the nodes cannot reach.

What happens to a lost node is decided in `control/controllers/node`.
"""
