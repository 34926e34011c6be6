"""Tries the real paths to the pods of other nodes, chooses the way that works, and names what is broken."""
