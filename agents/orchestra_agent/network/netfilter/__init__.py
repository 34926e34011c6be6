"""Services as nftables rules, as in kube-proxy, and access to nftables, iptables and connection tracking.

`kernel_services.py` keeps the rules up to date. `base_rules.py` and `ruleset.py` write their text.
"""
