"""The admission plugins that depend on the caller, such as NodeRestriction and RBAC's escalation check."""
