"""Pure functions that plan the copying of volumes between nodes (docs/how-to/volume-copies.md).

Unlike Kubernetes, Orchestra itself copies the data of local PersistentVolumes. The plans cover moving a
volume to another node, taking and restoring snapshots, keeping a replica (a periodic copy on a second node),
and failing over to that replica.

`planner` asks the other modules, in order of priority, what to do next for one volume. Start reading at
`model`, which defines their inputs and outputs.
"""
