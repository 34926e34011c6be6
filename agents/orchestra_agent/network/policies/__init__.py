"""Enforces NetworkPolicies on a node, in nftables. See docs/network-policies.md.

`loader.py` imports the other modules when the node gets its first NetworkPolicy, and `enforcer.py` then keeps
the kernel up to date. Read `table.py` first: it explains the nftables table, whose rules are fixed and whose
sets hold all pods and policies.

The data flows from `catalog.py` (the policies that the master has sent) through `selected_pods.py` (the pods
that they select) and `model.py` (the set elements that this needs) to `sets.py` (netlink).
"""
