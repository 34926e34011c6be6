"""Queues, merges and encodes the updates that are sent to agents."""
