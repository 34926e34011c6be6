"""The machine on which the agent runs: its resources and IP address, and the agent's data directory.

It also knows the agent's Unix user id, and the ids that the agent can use in its user namespace. This package
imports nothing about pods or masters. `server/monitoring` measures what pods use.
"""
