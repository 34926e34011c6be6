"""The controllers of the objects that limit what clients may do.

They maintain the status of PodDisruptionBudgets (`disruption`), ResourceQuotas (`resource_quotas`) and
ValidatingAdmissionPolicies (`admission_policy_status`), and the default objects of API Priority and Fairness
(`flow_control`). The limits themselves are enforced elsewhere, while a request is served.
"""
