"""Backup files of the store."""
