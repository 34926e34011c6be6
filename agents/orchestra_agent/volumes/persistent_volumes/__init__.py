"""PersistentVolumes on this node: provisions local volumes, and mounts local and NFS volumes for pods.

`catalog.py` has the volumes and claims that the control plane has sent to this node. A local volume is a
folder on the node's disk, which `provisioner.py` creates, resizes and erases. `pod_claims.py` sets up the
volumes of one pod.
"""
