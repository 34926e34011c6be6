"""Reads the log files of containers, which the runtime writes and rotates. Start at `reader.py`."""
