"""Explains why an object is unhealthy, for the dashboard, `orchestra why` and `orchestra doctor`.

An explanation is a chain of causes, from the object down to a container, a node or a PersistentVolumeClaim.
Start at `chain.py`, or at `route_chain.py` for requests that fail.
"""
