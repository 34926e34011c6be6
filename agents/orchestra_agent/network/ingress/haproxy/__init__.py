"""Configures HAProxy for the node's routes.

`desired.py` describes what to serve, and `proxy.py` applies it.
"""
