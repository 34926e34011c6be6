"""The rules of PodDisruptionBudgets, ResourceQuotas and LimitRanges, and the defaults of API Priority and
Fairness.

No module here does I/O. NetworkPolicies are in `objects.traffic`.
"""
