"""Implements Services in the kernel, as kube-proxy does in its nftables mode.

`base_rules.py` documents the layout of the node's nftables table, and is the place to start reading.
`ruleset.py` generates the commands for each change. `kernel_services.py` runs them, and rewrites the table if
another program changes it. `nftables.py`, `iptables.py` and `conntrack.py` are the interfaces to the kernel.
"""
