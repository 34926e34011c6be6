"""The rules of Kubernetes' policy objects, which admission, controllers and the scheduler share.

- `budgets`: PodDisruptionBudgets.
- `quotas`: ResourceQuotas. `scopes` evaluates their spec.scopes and spec.scopeSelector.
- `limit_ranges`: LimitRanges.
- `flow_defaults`: the default objects of API Priority and Fairness.

No module here does I/O. NetworkPolicies are in `objects.traffic`.
"""
