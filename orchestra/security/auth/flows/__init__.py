"""Kubernetes' API Priority and Fairness, adapted to a server that runs on one event loop.

Besides limiting the concurrent requests of each level, it shares the event loop's time fairly between the
flows, because that time is the server's bottleneck.
"""
