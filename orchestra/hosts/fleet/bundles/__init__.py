"""Packs Orchestra with all that it needs, and unpacks it on hosts."""
