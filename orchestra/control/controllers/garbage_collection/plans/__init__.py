"""The decisions of the garbage collectors and of the namespace controller: what to delete next.

The functions are pure: they use no store and no clock. Each module serves the controller of the same name in
the parent package.
"""
