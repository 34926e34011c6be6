"""The controllers of the objects that limit what clients may do.

They keep the status of PodDisruptionBudgets, ResourceQuotas and ValidatingAdmissionPolicies, and the default
objects of API Priority and Fairness. The limits themselves are enforced while a request is served.
"""
