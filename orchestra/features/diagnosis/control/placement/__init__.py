"""Explains why a pod cannot be scheduled, and which change would help. See docs/how-to/why.md.

This code runs in the command `orchestra why`, and in the leader for the dashboard. The scheduler keeps no
record of its decisions, so this package reads the cluster and simulates those decisions with
`control/advice`. Start with `query`.
"""
