"""Drains and reboots nodes, and spreads pods over them again.

It hooks into `master/tree/services.py`, the tables of services, routes and commands, and the master's flags.
See docs/how-to/maintenance.md.
"""
