"""Adds the nodes' Leases, which are not stored, to what clients get, list and watch.

`objects/nodes/leases.py` derives each from its Node, so every master serves them by itself, and renewing them
writes nothing. A stored Lease with the same name takes the place of the derived one, but that is rare:
admission refuses to create one, and an agent's registration deletes an earlier one. Controllers read only the
stored Leases. This package is imported for the first request that may include such a Lease.
"""
