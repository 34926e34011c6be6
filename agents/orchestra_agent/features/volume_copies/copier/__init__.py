"""The copier: a short-lived child process of the agent that copies the directories of PersistentVolumes.

The agent starts one for each `CopyCommand`, a step in moving, replicating, snapshotting, backing up or
restoring a volume on a node's disk. Start reading at `verbs.py`. `sender.py` and `receiver.py` are the two
sides of an incremental copy, similar to rsync.
"""
