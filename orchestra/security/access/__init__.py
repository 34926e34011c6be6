"""Lets callers into a master: who they are, what they may do, and the keys and credentials behind that.

Every port passes its calls through the one Gate. This package knows no gRPC service and no Raft: each server
says what its requests ask for.
"""
