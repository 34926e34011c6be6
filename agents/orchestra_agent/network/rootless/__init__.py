"""Gives the agent of an ordinary user a pod network, and the user namespace that owns this network.

`setup.py` enters the namespaces when the agent starts. A process (`namespace_holder.py`) keeps them alive
while agents restart, and `uplink.py` connects the network to the machine's.
"""
