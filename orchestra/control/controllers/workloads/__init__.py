"""The controllers of Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets.

They share some parts with each other and with the Job controller. `dependents` finds the objects of an owner,
and adopts and releases them. `pod_control` creates and deletes pods as a plan says. `backoff` delays the
replacement of pods that end soon after their creation. `controller_revisions` keeps the history of templates.

A controller observes with these parts, decides with a function in `plans`, and acts with these parts.
`replica_sets` is the example to start from.
"""
