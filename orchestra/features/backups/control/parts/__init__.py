"""Saves the store and the pushed images as encrypted *parts*, which all backups with a password share."""
