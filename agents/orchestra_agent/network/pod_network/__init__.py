"""Sets up each pod's network: its IP addresses, its veth pair to the node, and its hostPorts.

This is what a CNI plugin does in Kubernetes. Start reading at `links.py`.
"""
