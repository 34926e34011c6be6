"""Wrappers for Linux system calls, /proc and /dev.

Both the spawner (the process that starts a node's containers) and the node agent import these modules.
"""
