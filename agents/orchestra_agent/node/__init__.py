"""The machine on which the node agent runs: its resources and IP address, and the agent's data directory.

An agent that is started without root privileges enters a user namespace, in which it appears to be root.
`user_ids.py` has the agent's Unix user id outside that namespace, and the user and group ids that exist
inside it. This package imports nothing about pods or the control plane.
"""
