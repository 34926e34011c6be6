"""The rules of access control as pure functions: users, RBAC, rate limits, and the syntax of tokens.

Start with `model.py`, which defines a user and the attributes of a request.
"""
