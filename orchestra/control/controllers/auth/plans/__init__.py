"""The decisions of the controllers of identities and permissions. Pure."""
