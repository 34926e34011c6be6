"""The machine on which the agent runs: its resources and IP address, and the agent's data directory.

This package imports nothing about pods or the masters.
"""
