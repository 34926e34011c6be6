"""The fallback: how Services work for pods that share the machine's network and have no IP of their own.

It gives each Service a loopback address, which a userspace proxy serves, and uses /etc/hosts in place of DNS.
Start reading at `loader.py` and `services.py`. See docs/host-network.md.

The agent (the node's daemon, like the kubelet) runs it on a node that cannot give pods their own IPs. An
agent that is not root always runs it, because its cluster IPs work only inside a separate network namespace,
which pods in the machine's network cannot reach.
"""
