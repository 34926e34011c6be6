"""Carries out StorageVersionMigrations.

The migrations of one resource run one after another. Each scans the resource's keys in pages, and rewrites
the objects that are stored in an outdated form. A new leader scans again from the first key, and skips what
its predecessor has rewritten.
"""
