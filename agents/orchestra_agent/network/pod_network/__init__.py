"""Connects each pod to the node's network: its addresses, its veth pair and its host ports.

This is what a CNI plugin does in Kubernetes. The package `orchestra_agent.pods.sandboxes`, which sets up each
pod's sandbox, calls it. Start reading at `links.py`.
"""
