"""Pure functions that plan the copying of volumes between nodes (docs/volume-copies.md).

They cover moving a volume to another node, taking and restoring snapshots, keeping a replica (a periodic copy
on a second node), and failing over to that replica. A step is what the controller in `storage.volume_copies`
should do next for one volume. `model` defines the input, the steps and the terms. `planner` asks the other
modules for a step, in order of priority.
"""
