"""Serves a Service at its own port numbers on every node, as Docker publishes ports.

It hooks into `master/tree/controllers.py` and the summary of `up`. The nodes' reports reach it through
`control/controllers/network/port_reports.py`. See docs/how-to/load-balancers.md.
"""
