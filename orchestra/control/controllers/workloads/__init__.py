"""The controllers of Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets.

Each controller reads its objects from the informers' caches, decides what to change with a pure function in
the subpackage `plans`, and then writes the changes. Read `replica_sets` first, as an example.
"""
