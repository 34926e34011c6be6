"""The code that the CLI's commands share for working with API objects.

Start at `finding.py`, which gets the objects that a command line names, and at `changes.py`, which prints
what a command has changed. `files.py` loads the manifests that the user passes with `-f FILE`.
"""
