"""Runs Docker Compose projects, and gives their containers Docker's networks and a read-only socket.

`loading` reads a project's files into the `model`, and `conversion` makes Kubernetes objects of that. These
and the `commands` also run on macOS and Windows. It hooks into the tables of commands and routes, `up` and
`cli/table_fleet.py`, and `setup.py` connects it to a master. See docs/getting-started/from-compose.md.
"""
