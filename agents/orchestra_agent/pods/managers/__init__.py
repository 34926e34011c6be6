"""The parts of the node agent that act on all pods of the node, which `pods/registry.py` keeps track of.

They evict pods under pressure, run static pods, account for allocatable resources, and take over running pods
after a restart of the agent. They also stop or restart pods when the node's IP address changes, when the
machine shuts down, or when the node has been out of contact for so long that the control plane may start
replacements for its pods on other nodes. The modules do not depend on each other.
"""
