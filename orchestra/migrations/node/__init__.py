"""The migrations of an agent's data directory."""
