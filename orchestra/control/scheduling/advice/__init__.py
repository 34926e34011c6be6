"""Explains the scheduler's decisions, and finds small changes that let a pod run. Pure.

    explanation               the whole explanation of a pod or a workload
    search                    tries changes, and keeps the smallest ones that help
    changes, request_sizing   the changes that might remove a reason
    commands                  the commands that make such changes
    simulation                places a subject's pods one after the other
    reasons                   what keeps a pod off a node, with numbers and names
    subject, model            the pods in question, and a cluster on which changes can be tried
    formatting                amounts and lists of names as text

The scheduler's own filters decide every answer. This package only describes why they reject a node.
"""
