"""The node's connection to the masters.

`session` keeps a stream open to the leading master, and `identity` has the credentials for it.
"""
