"""The migrations of the masters' store."""
