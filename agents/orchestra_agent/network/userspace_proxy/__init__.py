"""A TCP and UDP proxy in the node agent's process, which serves Services where nftables rules cannot.

Start reading at `proxy.py`. It accepts connections at node ports and host ports, and forwards each to an
endpoint. For pods that cannot reach cluster IPs, `network/fallback` gives each Service a loopback address,
and the proxy listens there too. See docs/host-network.md.
"""
