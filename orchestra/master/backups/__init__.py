"""Backups that the masters take on a schedule."""
