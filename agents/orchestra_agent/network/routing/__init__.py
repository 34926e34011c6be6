"""Carries pods' packets between nodes, by direct routes or through a VXLAN tunnel.

`node_routes.py` keeps the devices and routes in place, `peers.py` maintains the route to each other node, and
`paths` probes whether packets really arrive.
"""
