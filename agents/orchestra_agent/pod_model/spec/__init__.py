"""Interprets a pod's manifest for this node, without I/O: admission, environment variables, resource limits,
security settings and files in /etc.
"""
