"""Health checks that turn the state of a cluster into findings, each a fault with its remedy.

The command `orchestra doctor` prints findings, and the control plane servers compute them for the dashboard.
The checks do no I/O. Start with `finding.py`, which defines the type.
"""
