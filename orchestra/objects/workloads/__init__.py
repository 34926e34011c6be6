"""Shared rules of the kinds that create pods: Deployments, StatefulSets, DaemonSets, Jobs and others.

Validation, the controllers and the command line all need these rules, such as how to compare pod templates
(`templates`) and when a rollout is complete (`rollouts`). Each module covers one subject, and can be read
alone.
"""
