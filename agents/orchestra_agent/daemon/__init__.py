"""Assembles the agent: creates its components, connects them, and shuts them down."""
