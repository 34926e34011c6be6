"""Runs the leader's commands that copy a volume's files, each in a process of the `copier`.

The server of streams passes them to `streams.py`. See docs/how-to/volume-copies.md.
"""
