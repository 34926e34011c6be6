"""Runs shell scripts on remote hosts with the system's OpenSSH client, for `orchestra fleet`.

It handles connection sharing, sudo and its passwords, time limits, and error messages. Start at `shell.py`.
"""
