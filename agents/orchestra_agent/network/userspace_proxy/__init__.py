"""A TCP and UDP proxy for Services. It runs inside the node agent, Orchestra's kubelet and kube-proxy.

Start reading at `proxy.py`. It listens on those node ports and host ports that the node's nftables rules do
not handle, and forwards each connection to an endpoint.

It also stands in for cluster IPs where they do not work, such as on a node that cannot give pods their own IP
addresses. The package `network/fallback` then gives each Service a loopback address, and the proxy listens
there too. See docs/host-network.md.
"""
