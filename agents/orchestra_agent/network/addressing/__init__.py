"""The address ranges and device names of a node's pod network, and the allocation of pod addresses.

`topology.py` keeps in memory the ranges that the control plane has assigned, and builds this node's
`NetworkLayout` (`layout.py`). Other packages derive the node's network devices, routes and nftables rules
from that layout. `ipam.py` allocates pod addresses from its ranges. No module of this package does I/O.
"""
