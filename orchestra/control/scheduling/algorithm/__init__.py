"""The scheduler's decisions: which pod is next, which node it gets, and which pods make room for it. Pure.

`cycle` chooses a node with the plugins: `resource_fit` finds the nodes that have enough free resources, and
`score_search` finds the best of them. `queue` orders the pending pods, and `unschedulable` decides when to
retry those that fitted nowhere. `preemption` and `rebalancing` choose pods to evict.
"""
