"""Who a caller is and what the caller may do.

`auth` decides about rights without I/O, `pki` has the formats of keys, certificates and tokens, and `access`
is the gate of a master, which applies both to every call. Agents use the first two, so this file imports
nothing.
"""
