"""The verbs of the command line, one module each.

A module is imported only when its verb is typed, and lists its commands in COMMANDS. No verb uses the private
names of another.
"""
