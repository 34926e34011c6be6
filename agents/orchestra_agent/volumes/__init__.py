"""The volumes of pods, and each pod's directory on the node.

Start with `pod_volumes.py`, which is called by the task that starts and stops a pod's containers. It uses
`sources` for ephemeral volumes, and `persistent_volumes` for volumes that outlive the pod. `mounts.py` turns
volumes into a container's mounts, and `tokens` provides ServiceAccount tokens. `copier` is a child process
that copies the data of a local PersistentVolume: to move it to another node, to keep a replica there, or to
make a snapshot or a backup.
"""
