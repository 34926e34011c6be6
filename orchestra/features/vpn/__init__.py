"""Lets laptops and phones reach Services and routes with WireGuard.

It hooks into `master/run.py`, `master/tree/control_plane.py` and the table of commands. See
docs/how-to/vpn.md.
"""
