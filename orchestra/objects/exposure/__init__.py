"""Decides whether a port or a host name is private or public. It is pure. See docs/how-to/exposure.md.

A *stranger* is a client outside the cluster, its LAN and its VPN. A private port or name answers no stranger.

The owner can choose with an annotation. Otherwise the answer depends on what the cluster looked like when the
port or name was created, so that a node which joins later never widens it. Admission records that as a
*scope* (`scopes.py`). Each agent then applies `verdicts.py` to its own node, and the leader applies it to all
nodes for `orchestra exposure`.
"""
