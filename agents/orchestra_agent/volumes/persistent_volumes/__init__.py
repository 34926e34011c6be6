"""PersistentVolumes on this node: provisions local ones, and mounts them and NFS exports for pods.

`catalog.py` has the volumes and claims that the control plane has sent to this node. `provisioner.py`
creates, resizes and erases their folders, and `pod_claims.py` sets up the volumes of one pod.
"""
