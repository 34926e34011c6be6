"""Connects each pod to the node's network: its addresses, its veth pair and its host ports.

This is what a CNI plugin does in Kubernetes. `pods/sandboxes` calls it for each pod. Start reading at
`links.py`.
"""
