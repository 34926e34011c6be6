"""The copier: a short-lived child process of the agent that copies the directories of PersistentVolumes.

The leading master uses it to move, replicate, snapshot, back up and restore local volumes.
`server/streams/volume_copies.py` starts one process for each command. Start reading at `verbs.py`, which runs
a command. `sender.py` and `receiver.py` are the two sides of an incremental copy, similar to rsync, and
`home.py` manages a volume's folders.
"""
