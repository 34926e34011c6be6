"""Sends the overview's problems to the cluster's owner. See docs/how-to/notifications.md.

`notifier.py` takes a `survey` of the problems at intervals, and gives it to each destination's `channel`.
There a `tracker` decides which message is due, and `delivery` sends it from a short-lived process.
"""
