"""Tracks the health of the connections between agents and masters.

A node's lease is a deadline that the masters extend at each heartbeat. If the deadline passes, the agent
kills each pod that must not run at the same time as its replacement, such as a StatefulSet's pod. The
replacements can then safely start on other nodes.

Start at `leases.py`. What happens to a lost node is decided in `control/controllers/node`.
"""
