"""A master's membership in the Raft group of the embedded store: bootstrap, joining, and the members'
health.
"""
