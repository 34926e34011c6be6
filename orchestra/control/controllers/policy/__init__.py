"""The controllers of the objects that limit what clients may do.

They maintain the status of PodDisruptionBudgets (`disruption`), ResourceQuotas (`resource_quotas`) and
ValidatingAdmissionPolicies (`admission_policy_status`), and the default FlowSchemas and
PriorityLevelConfigurations (`flow_control`). The API server itself enforces the limits.
"""
