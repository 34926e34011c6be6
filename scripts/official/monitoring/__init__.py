"""`./scripts/monitoring-report`: runs the usual monitoring charts on a new cluster, and reports what they see."""
