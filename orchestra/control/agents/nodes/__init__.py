"""Adds nodes to the cluster when their agents (Orchestra's kubelets) connect.

An agent waits in the `registration_queue`, `registration` checks it and writes its Node object, and
`pod_cidrs` allocates the node's ranges of pod addresses.
"""
