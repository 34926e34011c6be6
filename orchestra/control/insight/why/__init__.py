"""Explains why an object is unhealthy, for the dashboard, `orchestra why` and `orchestra doctor`.

An explanation is a chain of causes, from the object down to a container, a node or a volume claim. `chain`
covers workloads, pods, nodes and claims, and `route_chain` adds URLs, Ingresses, Gateway API routes and
Services. `containers` explains a container. `placement` asks the scheduler why a pending pod fits on no node.
"""
