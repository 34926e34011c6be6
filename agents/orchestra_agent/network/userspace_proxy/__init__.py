"""A TCP and UDP proxy in the agent's process, which serves Services where nftables rules cannot.

Start reading at `proxy.py`. It accepts connections at node ports, at host ports, and at the loopback
addresses that `network/fallback` gives Services where cluster IPs do not work. It forwards each connection to
an endpoint. See docs/host-network.md.
"""
