"""Connects single pods to the node's network: their addresses, virtual Ethernet links and host ports.

This is what a CNI plugin does in Kubernetes. `pods/sandboxes` calls it for each pod.
"""
