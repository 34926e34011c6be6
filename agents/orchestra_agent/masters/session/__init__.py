"""The connection to the masters: the session, what it sends, and which master to dial."""
