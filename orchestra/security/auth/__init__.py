"""The rules of access control as pure functions: users, RBAC, rate limits, and the syntax of tokens.

Start with `model.py`, which defines a user and the attributes of a request. This package uses no connection,
store or clock. `orchestra.security.access` calls these functions with each request's data, and enforces their
results.
"""
