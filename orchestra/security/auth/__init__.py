"""Who may do what: users, requests, roles, limits and the forms of tokens, as pure functions.

It knows no connection, no store and no clock. `orchestra.security.access` finds the facts and acts on the
decisions.
"""
