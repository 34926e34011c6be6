"""The parts of the agent that act on all pods of the node. The modules do not depend on each other.

They evict pods under pressure, run static pods, account for allocatable resources, and take over running pods
after a restart of the agent. They also stop or restart pods when the node's IP address changes, the machine
shuts down, or the node's lease runs out.
"""
