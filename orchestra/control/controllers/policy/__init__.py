"""The controllers of the objects that limit what clients may do.

They maintain the status of budgets, quotas and policies. The API server itself enforces the limits.
"""
