"""The scenarios `./scripts/vm mirror-operations` and `mirror-recovery`, and the workload that they share."""
