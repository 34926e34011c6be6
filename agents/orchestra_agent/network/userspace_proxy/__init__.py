"""A TCP and UDP proxy for Services. The agent computes its routes in `proxy.py`, and netd runs `server.py`.

It listens on those node ports and host ports that the node's nftables rules do not handle, and at the
fallback's loopback addresses. See docs/concepts/network.md#nodes-without-a-pod-network.
"""
