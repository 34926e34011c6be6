"""Serves the Gateway API's standard channel.

The functions in `plans` turn the objects into routes and statuses without I/O. `controllers` feeds them from
the store, and `status_writer` writes the statuses and each Gateway's Service.
"""
