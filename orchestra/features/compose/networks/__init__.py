"""Compose networks: which pods are on one, by which names they know each other, and who may connect to whom.

A pod's networks are in its labels, and its names are in an annotation of its headless Service.
NetworkPolicies play no part, because they only allow, and so would open what another policy has closed.
"""
