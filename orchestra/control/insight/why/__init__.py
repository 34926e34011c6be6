"""Explains why an object is unhealthy, for the dashboard, `orchestra why` and `orchestra doctor`.

An explanation is a chain of causes, from the object down to a container, a node or a volume claim. `chain`
covers workloads, pods, nodes and claims, and `route_chain` adds URLs, routes and Services. `containers`
explains a container, and `placement` gets the scheduler's advice for a pod without a node.
"""
