"""The parts of the node agent that act on all pods of the node, which `pods/registry.py` keeps track of.

They evict pods under pressure, run static pods, account for allocatable resources, and take over running pods
after a restart of the agent. They also stop or restart pods when the node's IP address changes, when the
machine shuts down, or when the node's lease expires. The lease is the time until which the control plane
promises not to start the node's pods elsewhere. The modules are independent of each other.
"""
