"""The migrations of the masters' store. `migration.py` has their interface, and `runner.py` their list."""
