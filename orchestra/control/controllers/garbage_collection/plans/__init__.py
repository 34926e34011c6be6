"""Decides what the garbage collector, the pod garbage collector and the namespace controller delete next.

The functions are pure: they use no store and no clock. Each module serves the controller of the same name in
the parent package.
"""
