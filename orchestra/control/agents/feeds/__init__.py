"""Decides which objects each agent is sent, and when.

A feed follows informers or other state of the leader, and puts updates into the outboxes of the sessions that
need them. `dispatcher` is the main feed: it sends pods, Services and EndpointSlices, and drives the feeds for
what a pod needs first (`config`, `policies`, `volumes`). `drains` and `drain_notifier` decide when a
terminating pod may be stopped. `receipts` avoids sending unchanged pods again after a change of leader.
"""
