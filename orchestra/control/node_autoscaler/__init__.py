"""Nodes by demand: tells the owner's program which nodes to add and which to remove.

`plan.py` decides without I/O, by the scheduler's own filters, and `keeper.py` carries that out. A master
imports this package only if it has the flag --node-provider.
"""
