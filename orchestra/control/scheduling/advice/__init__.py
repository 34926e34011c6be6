"""Explains the scheduler's decisions, and finds small changes that let a pod run. It is pure.

    answer               the whole explanation of a pod or a workload
    search               tries changes, and keeps the smallest ones that help
    changes, requests    the changes that might remove a reason
    commands             the commands that make such changes
    rehearsal            places a subject's pods one after the other
    reasons              what keeps a pod off a node, with numbers and names
    subject, model       the pods in question, and a cluster on which changes can be tried

The scheduler's own filters decide every answer. This package only puts their refusals into words.
"""
