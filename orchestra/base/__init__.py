"""The lowest layer: utilities that every other package may use. It imports no other package of Orchestra.

Start with `errors`, `clock` and `log`.
"""
