"""Reads the log files of containers, which the container runtime writes and rotates.

Start reading at `reader.py`. `server/streams/logs.py` uses it for `kubectl logs`, and
`pods/containers/termination_message.py` for the policy FallbackToLogsOnError.
"""
