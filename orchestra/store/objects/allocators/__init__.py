"""Allocates the cluster IPs and the node ports of Services.

The admission plugin `ServiceAllocation` calls `cluster_ips.py` and `node_ports.py`, which write nothing. They
return reservations: keys in the key-value store that mark an address or a port as taken. The transaction that
stores the Service also creates these keys, and fails if another write has created one of them first.
"""
