"""Saves each piece of the pushed images once, for all scheduled backups with a password.

`layout.py` has the format, and `saving.py` the steps of a backup.
"""
