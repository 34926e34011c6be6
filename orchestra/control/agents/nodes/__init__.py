"""Adds nodes to the cluster when their agents (Orchestra's kubelets) connect.

`registration_queue.py` limits how many agents register at once. `registration.py` validates an agent's
request and writes its Node object. `pod_cidrs.py` allocates the node's ranges of pod addresses.
"""
