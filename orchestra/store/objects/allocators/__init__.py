"""Allocates the cluster IPs and the node ports of Services.

The admission plugin `ServiceAllocation` calls both allocators. They write nothing themselves: they return
reservations, which become part of the transaction that stores the Service.
"""
