"""Health checks that turn the state of a cluster into findings, each a fault with its remedy.

The checks do no I/O. `orchestra doctor` and the dashboard show the findings.
"""
