"""The address ranges and device names of a node's pod network, and the allocation of pod addresses.

`topology.py` stores the ranges that the control plane has assigned. It produces this node's `NetworkLayout`
(`layout.py`), on which the devices, routes and rules are based. `ipam.py` allocates pod addresses within that
layout. No module of this package does I/O.
"""
