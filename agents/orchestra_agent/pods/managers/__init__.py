"""The parts of the node agent that act on all pods of the node, through `pods/registry.py`.

They evict pods under pressure, run static pods, account for allocatable resources, and take over running pods
after a restart of the agent. They also stop or restart pods when the node's lease with the control plane
expires, when its IP address changes, or when the machine shuts down. The modules are independent of each
other.
"""
