"""The parts of the agent that act on all pods of the node, through the registry of workers.

They evict pods under pressure, run static pods, account for allocatable resources, and take over the pods of
the previous agent. They also stop or restart pods when the node's lease expires, its address changes or the
machine shuts down.
"""
