"""The scheduler's plugins: filters, which exclude nodes, and scores, which rank the remaining ones.

Plugins do no I/O and read no clock.

To add a plugin, implement one of the interfaces in `contract.py`, and list an instance in `registry.py`.
"""
