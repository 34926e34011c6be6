"""Tracks the health of the connections between agents and masters.

`leases` renews a node's lease with each heartbeat, and `lease_extension` lengthens the leases in a large
cluster. `crash_detection` distinguishes a crashed agent, whose pods still run, from a lost machine.
`master_reachability` records which masters the nodes cannot reach.

What happens to a lost node is decided in `control/controllers/node`.
"""
