"""The copier: a short-lived child process of the node agent that copies the directories of PersistentVolumes.

The leading master (the control plane server that runs the controllers) sends the agent `CopyCommand` messages
to move, replicate, snapshot, back up and restore local volumes. `server/streams/volume_copies.py` starts one
process for each command. Start reading at `verbs.py`, which runs a command. `sender.py` and `receiver.py` are
the two sides of an incremental copy, similar to rsync. `home.py` manages the folders in a volume's directory,
which hold its live data, its snapshots and the copies received from other nodes.
"""
