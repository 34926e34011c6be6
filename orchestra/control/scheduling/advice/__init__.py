"""Explains the scheduler's decisions, and finds small changes that let a pod run. It does no I/O.

A change is one that the user could make, such as lowering the pod's resource requests. Start with
`explanation`.

    explanation               the whole explanation for a pod or a workload
    search                    tries changes in a simulation, and keeps the smallest ones that help
    changes, request_sizing   propose changes that might make a node accept the pod
    commands                  builds the commands that make such changes
    simulation                places a workload's pods one after the other, as the scheduler would
    reasons                   says in detail why a node rejects a pod, such as how much memory it lacks
    subject                   the pod or workload that the user asks about
    model                     a copy of the cluster on which changes can be tried and undone
    formatting                resource amounts and lists of names as text

Whether a node accepts a pod is always decided by running the real scheduler's filters.
"""
