"""Health checks that turn the state of a cluster into findings, each a fault with its remedy.

The command `orchestra doctor` prints findings, and the masters compute them for the dashboard. The checks do
no I/O. Start with `finding`, which defines the type.
"""
