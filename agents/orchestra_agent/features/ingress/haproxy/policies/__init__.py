"""Compiles the optional parts of a routing rule, such as access control, into HAProxy directives.

Each backend's `BackendBuilder` is passed to the function `add` of each module here. A module adds nothing for
a rule that does not use its feature. No module does I/O.
"""
