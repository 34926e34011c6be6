"""Queues, merges and encodes the updates that the feeds produce for agents.

Each session has an `outbox` for the updates that concern only its node. Objects that all agents need, such as
Services, are kept once in `shared_table`, encoded once by `shared_chunks`, and passed on in `rounds`.
"""
