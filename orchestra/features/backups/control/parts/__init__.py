"""Saves the store and the pushed images as encrypted *parts*, which all backups with a password share.

The `*_layout.py` have the formats. `custody.py` decides which parts are uploaded and deleted.
"""
