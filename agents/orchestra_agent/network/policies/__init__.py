"""Enforces NetworkPolicies on a node, in nftables. See docs/network-policies.md.

`loader.py` imports the rest when the node gets its first policy, and `enforcer.py` runs it. Read `table.py`
first: it explains the table, whose rules are fixed and whose sets hold all pods and policies.

The data flows from `catalog.py` (the policies that the master has sent) through `selected_pods.py` (the pods
that they select) and `model.py` (the set elements that this needs) to `sets.py` (netlink).
"""
