"""Managed fields and server-side apply: which field manager owns which fields of an object.

This is our counterpart of Kubernetes' field manager and its library structured-merge-diff. It does no I/O.
Start with `recording`, which is the entry point for the store's write path.
"""
