"""Decides which objects each agent is sent, and when.

A *feed* watches informers or other state of the leader, and puts updates into the outboxes of the agents that
need them. Start with `dispatcher`, the main feed: it sends pods, Services and EndpointSlices, and drives the
feeds for the objects that must reach a node before its pod (`config`, `policies`, `volumes`). `drains` and
`drain_notifier` decide when a terminating pod may be stopped. `receipts` avoids sending unchanged pods again
after a change of leader.
"""
