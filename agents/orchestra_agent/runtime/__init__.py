"""Runs containers on this node: the Runtime contract, and the spawner process behind it.

Restart policies, probes and the master are the pod worker's business (`pods`, `pod_model`).
"""
