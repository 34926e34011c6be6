"""Connects a cluster's sites with WireGuard, also through NAT.

`master/tree` lets it give each registering node its site. It also hooks into the tables of services and
commands, and `cli/table_fleet.py`. See docs/how-to/sites.md.
"""
