"""The scheduler, which chooses a node for each pod. See docs/concepts/scheduling.md.

These modules read API objects through informers, and write them to the store:

    cache        holds the known nodes and pods, and the queue of pending pods
    scheduler    takes pods from that queue, in batches
    placement    chooses the node for one pod
    binding      writes the chosen node to the pod
    device_claims  allocates the ResourceClaims of pods, and is loaded with the first such pod
    preemptor    evicts pods of a lower priority
    rebalancer   evicts a pod if its replacement would get a better node, like Kubernetes' descheduler

The subpackages do no I/O, so the command line and the node autoscaler also use them to simulate scheduling:

    advice/      explains why a pod is not scheduled, and what would help
    devices/     chooses the devices for ResourceClaims
    algorithm/   the scheduling cycle, preemption, rebalancing and the queue
    plugins/     filters and scores
    model/       precomputed summaries of pods and nodes, like kube-scheduler's PodInfo and NodeInfo
"""
