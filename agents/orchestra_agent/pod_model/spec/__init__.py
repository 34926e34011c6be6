"""Interprets a pod's manifest for this node, without doing any I/O.

These modules compute environment variables, resource limits, security settings, and the pod's /etc/hostname,
/etc/hosts and /etc/resolv.conf. They also decide whether the node can admit the pod.
"""
