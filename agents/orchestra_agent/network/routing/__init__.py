"""Carries pods' packets between nodes, by direct routes or through a VXLAN tunnel.

Start reading at `node_routes.py`, which keeps the node's network devices and routes in their desired state.
`peers.py` writes the routes to each other node, and the subpackage `paths` probes whether packets really
arrive. `firewall.py` makes sure that the machine's own firewall lets pods' packets pass.
"""
