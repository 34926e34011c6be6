"""Converts a Compose file that a user has pasted into the dashboard, at POST /compose/v1/plan.

The response is a plan: notes, the objects to apply, and the objects to delete. The master writes no object.
The browser carries out the plan with the user's own permissions.

The master reads what the conversion must know about the cluster, and a short-lived child process converts.
`messages.py` describes their exchange.
"""
