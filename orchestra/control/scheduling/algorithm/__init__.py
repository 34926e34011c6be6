"""The scheduler's decisions: which pod is next, which node it gets, and which pods are evicted for it.

The package does no I/O. Start with `cycle`, which chooses a node by running the plugins. It uses
`resource_fit` to find nodes with enough free resources, and `score_search` to find the best of them. `queue`
orders the pending pods, and `unschedulable` decides when to retry pods that fit no node. `preemption` chooses
pods to evict for a pod of higher priority, and `rebalancing` those that would be better placed elsewhere,
like Kubernetes' descheduler. `fit_check` checks whether a set of pods would fit on a given node.
"""
