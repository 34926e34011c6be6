"""The supervision tree of a master. `orchestra actors` prints it.

Start at `server.py`, which has what every master runs. Its actor `control-plane` stands for election, and has
a new branch for each term (`control_plane.py`).

Actors stop in the reverse order of their start. All below `control-plane` is a quarter of a master's code,
and is imported in a thread while the API already answers.
"""
