"""Enforces NetworkPolicies in nftables.

`loader.py` imports the rest when the node gets its first policy.
"""
