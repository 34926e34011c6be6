"""The machine on which the node agent runs: its resources and IP address, and the agent's data directory.

`user_ids.py` has the agent's uid on the host and, for an agent that is not root, the uid and gid maps of its
user namespace. This package imports nothing about pods or the control plane.
"""
