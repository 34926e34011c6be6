"""The machine on which the node agent runs: its resources and IP address, and the agent's data directory.

An agent that is started without root privileges enters a user namespace, in which it appears to be root.
`user_ids.py` has the agent's real Unix user id, and the user and group ids that exist in that namespace. This
package imports nothing about pods or the control plane.
"""
