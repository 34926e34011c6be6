"""Explains why an object is unhealthy, for the dashboard, `orchestra why` and `orchestra doctor`.

An explanation is a chain of causes, from the object down to a container, a node or a PersistentVolumeClaim.
The modules are:

- `chain` explains workloads, pods, nodes and PersistentVolumeClaims.
- `route_chain` explains why requests for a URL, or to an Ingress, a Gateway API route or a Service, fail.
- `containers` explains a container.
- `csi_volumes` explains what a claim or a pod waits for from a storage driver.
- `placement` explains why a pending pod fits on no node.
"""
