"""Enforces NetworkPolicies on a node, in nftables. See docs/how-to/network-policies.md.

Read `table.py` first: it explains the nftables table. A change of pods or policies never changes that table's
rules, only the elements of its sets.
"""
