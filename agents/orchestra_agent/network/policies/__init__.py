"""Enforces NetworkPolicies on a node, in nftables. See docs/how-to/network-policies.md.

`gate.py` holds pods back until their policies are in force, and `enforcer.py` keeps
the kernel up to date. Read `table.py` first: it explains the nftables table. A change of pods or policies
never changes that table's rules, only the elements of its sets.

`catalog.py` holds the policies that the control plane has sent, and `selected_pods.py` finds the pods that
they select. From those, `model.py` computes the elements of the sets, and `sets.py` writes them over netlink.
"""
