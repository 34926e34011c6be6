"""A TCP and UDP proxy in the agent's process, which serves Services where nftables rules cannot.

Start reading at `proxy.py`. It accepts connections at node ports, host ports and the loopback addresses of
`network/fallback`, and forwards each to an endpoint. See docs/host-network.md.
"""
