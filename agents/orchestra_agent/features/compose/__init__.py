"""Gives Compose pods the names and the separation of Docker's networks. See `features/compose/networks`."""
