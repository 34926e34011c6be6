"""The machine on which the agent runs: its resources, address and user ids, and the agent's data directory.

This package imports nothing about pods or masters. `server/monitoring` measures what pods use.
"""
