"""Pure functions that plan the copying of volumes between nodes (docs/volume-copies.md).

They cover moves, snapshots, restores, replicas and failovers, for the controller in `storage.volume_copies`.
`model` defines the input, the steps and the terms. `planner` asks the other modules for a step, in order of
priority.
"""
