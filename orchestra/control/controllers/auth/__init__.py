"""The controllers of identities and permissions.

They sign approved certificate requests, publish the cluster's CA certificates, and keep the default
ServiceAccounts, their token Secrets, and the default and aggregated RBAC roles. Requests are authenticated
and authorized in `orchestra.security`.
"""
