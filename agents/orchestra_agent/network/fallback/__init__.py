"""Serves Services on a node without a pod network.

Loopback addresses stand in for cluster IPs, and /etc/hosts stands in for DNS.
"""
