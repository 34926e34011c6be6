"""The rules of each kind: its defaults, validation, columns, description and documentation.

Each kind has a module with a `STRATEGY`, named after the kind. It loads when it is first needed.
"""
