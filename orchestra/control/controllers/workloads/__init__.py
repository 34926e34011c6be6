"""The controllers of Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets.

Read `replica_sets` first, as an example.
"""
