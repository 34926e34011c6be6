"""The volumes of pods, and each pod's directory on the node.

Start with `pod_volumes.py`, which each pod's worker (like the kubelet's pod worker) calls. It uses `sources`
for volumes such as emptyDir and configMap, and `persistent_volumes` for PersistentVolumes. `mounts.py` turns
volumes into a container's mounts, and `tokens` provides ServiceAccount tokens.

Unlike Kubernetes, Orchestra itself can move or replicate a local PersistentVolume to another node, and make
snapshots and backups. `copier` is the child process that copies the data for these features.
"""
