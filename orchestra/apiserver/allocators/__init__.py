"""Allocates the cluster IPs and the node ports of Services.

The allocators write nothing. They return reservations: keys in the store that mark an address or a port as
taken. The transaction that stores the Service also creates these keys, and fails if another write has created
one of them first.
"""
