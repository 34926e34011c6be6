"""Interprets a pod's manifest for this node, without doing any I/O.

These modules compute environment variables, resource limits, security settings and the files in /etc, and
decide whether the node can admit the pod.
"""
