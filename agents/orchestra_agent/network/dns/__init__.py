"""The DNS server of a node: the names of the cluster, and forwarding of all others."""
