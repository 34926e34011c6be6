"""Holds the requests to the replicated store while they wait for their results.

Start at `replicated_log.py`, the entry point for all of them. The Raft loop takes the waiting requests, and
completes them.
"""
