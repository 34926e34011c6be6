"""The agent's connection to the masters: the session with the leader, and the node's TLS credentials."""
