"""The copier: a short-lived child process of the node agent that copies the directories of PersistentVolumes.

Unlike Kubernetes, Orchestra can move, replicate, snapshot, back up and restore a volume that is a directory
on a node's disk. For that, the control plane sends the node agent `CopyCommand` messages, and
`server/streams/volume_copies.py` starts one copier process for each.

Start reading at `verbs.py`, which runs a command. `sender.py` and `receiver.py` are the two sides of an
incremental copy, similar to rsync. `home.py` manages the subdirectories of a volume's directory, such as
`data` (which pods mount), `snapshots`, and `copy` (a replica received from another node).
"""
