"""The scheduler's plugins: filters, which exclude nodes, and scores, which rank the remaining ones. Pure.

A new plugin is a class that implements one of the interfaces in `contract`, and a line in `registry`.
"""
