"""Reads the log files that the spawner writes for containers.

`server/streams/logs.py` sends them to clients, and a termination message may fall back to a log's end.
"""
