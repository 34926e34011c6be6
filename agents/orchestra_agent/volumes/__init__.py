"""The volumes of pods, and each pod's directory on the node.

Start with `pod_volumes.py`, which each pod's worker (like the kubelet's pod worker) calls. It uses `sources`
for ephemeral volumes, and `persistent_volumes` for volumes that outlive the pod. `mounts.py` turns volumes
into a container's mounts, and `tokens` provides ServiceAccount tokens.

Unlike Kubernetes, Orchestra itself can move a local PersistentVolume to another node, keep a replica on one,
and make snapshots and backups. `copier` is the child process that copies the data for these features.
"""
