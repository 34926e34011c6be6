"""Pure functions that compute the default RBAC roles and bindings, and the rules of aggregated
ClusterRoles.
"""
