"""Runs a master as several processes: one for the store, one for the control plane, and some for the API.

The parent process keeps the store and the listening socket, and hands accepted connections to its children.
Each child is assembled like a whole master, except that its store backend forwards to the parent over a
socket pair, called the link. `master/splitting.py` loads this package only when the master splits.

Start with `parent` and `child`; `link` has the protocol between them. See also docs/processes.md.
"""
