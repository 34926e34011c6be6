"""Implements Services in the kernel, as kube-proxy does in its nftables mode.

`base_rules.py` documents the layout of the node's nftables table, and is the place to start reading.
"""
