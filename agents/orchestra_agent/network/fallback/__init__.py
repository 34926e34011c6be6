"""The fallback: how Services work for pods that share the machine's network and have no IP of their own.

It runs in the agent (the node's daemon, like the kubelet) on a node without a pod network. It also runs in an
agent that is not root, whose pod network is hidden in a separate network namespace. Loopback addresses,
served by the agent's userspace proxy, replace cluster IPs, and /etc/hosts replaces DNS. Start reading at
`loader.py` and `services.py`. See docs/host-network.md.
"""
