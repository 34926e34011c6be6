"""The controllers of Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets.

They share some parts with each other and with the Job controller. `dependents` finds the objects of an owner,
and adopts and releases them. `pod_control` creates and deletes pods as a plan says. `backoff` delays the
replacement of pods that end soon after their creation. `controller_revisions` keeps the history of templates.

Each controller reads its objects from the informers' caches, decides what to change with a pure function in
`plans`, and then writes the changes. `replica_sets` is the example to start from.
"""
