"""The code that the verbs share to name, find, load, build and change API objects.

Start at `finding.py`, which gets the objects that a command line names, and at `changes.py`, which prints
what a verb has changed. `files.py` loads the manifests of -f.
"""
