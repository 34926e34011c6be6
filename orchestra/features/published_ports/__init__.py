"""Serves a Service at its own port numbers on every node, as Docker publishes ports.

It hooks into `master/tree/controllers.py` and the summary of `up`. See docs/how-to/load-balancers.md.
"""
