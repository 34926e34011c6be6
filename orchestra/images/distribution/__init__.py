"""A client of the OCI distribution protocol: pulls from and pushes to registries, and to the masters."""
