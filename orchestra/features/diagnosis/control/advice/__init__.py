"""Explains the scheduler's decisions, and finds small changes that let a pod run. It does no I/O.

A change is one that the user could make, such as lowering the pod's resource requests. Whether a node accepts
a pod is always decided by running the real scheduler's filters. Start with `explanation`.
"""
