"""The two long-running commands, `orchestra master` and `orchestra agent`.

This package converts their flags, environment variables and configuration file to settings, and starts the
process.
"""
