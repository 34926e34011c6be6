"""The CEL expressions of admission policies, and the `matchConditions` of webhooks.

The package does no I/O. Source: k8s.io/apiserver/pkg/admission/plugin/{cel,policy}.
"""
