"""Runs scripts on hosts with the system's ssh."""
