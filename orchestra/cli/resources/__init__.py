"""The code that the CLI's commands share to name, find, load, build and change API objects.

Start at `finding.py`, which gets the objects that a command line names, and at `changes.py`, which prints
what a command has changed. `files.py` loads the manifests of -f.
"""
