"""Reads the log files of containers, which the container runtime writes and rotates.

Start reading at `reader.py`.
"""
