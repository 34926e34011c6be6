"""The volumes of pods, and each pod's directory on the node.

Start with `pod_volumes.py`, which a pod's worker calls. It uses `sources` for ephemeral volumes, and
`persistent_volumes` for volumes that outlive the pod. `mounts.py` turns volumes into a container's mounts,
and `tokens` provides ServiceAccount tokens. `copier` is a child process that copies PersistentVolumes for
moves, replicas, snapshots and backups.
"""
