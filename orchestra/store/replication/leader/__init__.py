"""The work that a member does only while it is the Raft leader."""
