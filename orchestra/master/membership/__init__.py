"""A master's membership in the embedded store's Raft group: bootstrap, joining, and members' health."""
