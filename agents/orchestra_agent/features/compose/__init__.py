"""Gives Compose pods the names and the separation of Docker's networks, and Docker's socket.

It hooks into the node's DNS server and pod links. See docs/reference/compose.md.
"""
