"""Sends the overview's problems to the cluster's owner. See docs/how-to/notifications.md.

Start at `notifier.py`. Each message is sent from a short-lived process.
"""
