"""The fallback: how Services work for pods that share the machine's network and have no IP of their own.

It runs on a node without a pod network, and on the node of a rootless agent, whose pod network is hidden in a
separate network namespace. Loopback addresses, served by the agent's userspace proxy, replace cluster IPs,
and /etc/hosts replaces DNS. Start reading at `loader.py` and `services.py`. See docs/host-network.md.
"""
