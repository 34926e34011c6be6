"""Checks whether a request gets from a host name through a Service to a listening pod.

The checks explain why a URL that the cluster should serve does not work (see docs/how-to/why.md).
`checks/routes.py` runs them over the whole cluster, and `explanations` for one object or URL. A master
imports this package only when a user first needs a check.
"""
