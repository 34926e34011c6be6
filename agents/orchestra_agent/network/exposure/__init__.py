"""Who counts as a stranger on this node, and what the node keeps from them. See `objects/exposure`.

Three parts enforce it: nftables for ports, pods and cluster IPs (`netfilter/exposure_rules.py`), the
userspace proxy for its own sockets, because a node may lack nftables, and HAProxy for host names
(`features/ingress/haproxy/exposure.py`).
"""
