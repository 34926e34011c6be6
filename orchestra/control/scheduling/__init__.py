"""The scheduler, which chooses a node for each pod. See docs/scheduling.md.

`scheduler` takes pods from the queue in its `cache`, runs the scheduling cycle, and has `binding` write the
result. `preemptor` evicts pods of a lower priority, and `rebalancer` evicts pods that would be placed better.
These modules read API objects through informers, and write them to the control plane's object store.

The subpackages do no I/O, so the command line and the node autoscaler run them on a copy of the cluster:

    advice/      explains why a pod is not scheduled, and what would help
    algorithm/   the scheduling cycle, preemption, rebalancing and the queue
    plugins/     filters and scores
    model/       precomputed summaries of pods and nodes, like kube-scheduler's PodInfo and NodeInfo
"""
