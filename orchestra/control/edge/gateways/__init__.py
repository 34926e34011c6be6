"""Serves the Gateway API's standard channel.

The pure `plans` turn the objects into routes and statuses. `part` feeds them from the store, and `writing`
writes the statuses and each Gateway's Service.
"""
