"""Runs Docker Compose projects, and gives their containers Docker's networks and a read-only socket.

`loading` reads a project's files into the `model`, and `conversion` makes Kubernetes objects of that. These
and the `commands` also run on macOS and Windows. The table of commands passes them to `apply`, `diff` and
`delete` too, and `setup.py` connects the rest to a master. See docs/getting-started/from-compose.md.
"""
