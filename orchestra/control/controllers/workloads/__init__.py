"""The controllers of Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets.

Each controller reads its objects from the informers' caches, decides what to change with a pure function in
the subpackage `plans`, and then writes the changes. Read `replica_sets` first, as an example.

They share some modules with each other and with the Job controller. `dependents` finds, adopts and releases
objects by their ownerReferences. `pod_control` creates and deletes pods. `backoff` delays the replacement of
pods that terminate soon after their creation. `controller_revisions` keeps the history of pod templates.
"""
