"""Shared rules of the kinds that create pods: Deployments, StatefulSets, DaemonSets, Jobs and others."""
