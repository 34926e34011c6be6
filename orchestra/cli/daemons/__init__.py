"""The two long-running commands: `orchestra master` (a control plane server) and `orchestra agent` (a node).

This package converts their flags, environment variables and configuration file to settings, and starts the
process. Start reading at `master.py` or `agent.py`. Each `*_flags.py` has one group of the master's flags.
"""
