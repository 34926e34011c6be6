"""Sets up each pod's network: its IP addresses, its veth pair to the node, and its hostPorts.

This is what a CNI plugin does in Kubernetes. The package `orchestra_agent.pods.sandboxes`, which sets up each
pod's sandbox, calls it. Start reading at `links.py`.
"""
