"""Wrappers for Linux system calls, /proc and /dev.

The spawner, the process that starts a node's containers, shares them with the rest of the node agent.
"""
