"""Pure functions that compute the default RBAC roles and bindings, and aggregated ClusterRoles."""
