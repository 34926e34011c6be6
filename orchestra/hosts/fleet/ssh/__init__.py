"""Runs shell scripts on remote hosts with the system's OpenSSH client, for `orchestra fleet`.

It reuses one SSH connection for each host (ControlMaster), and handles sudo and its passwords, time limits,
and error messages. Start at `shell.py`.
"""
