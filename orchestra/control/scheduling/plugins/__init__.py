"""The scheduler's plugins: filters, which exclude nodes, and scores, which rank the remaining ones.

Plugins do no I/O and read no clock.

A new plugin is a class that implements one of the interfaces in `contract`, and a line in `registry`.
"""
