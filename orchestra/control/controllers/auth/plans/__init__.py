"""Pure functions, without I/O, that compute what the RBAC controller (`auth.roles`) has to write."""
