"""Reads and writes YAML and JSON text, with error messages that name the line and the fix.

Start with `documents.py`, which parses a file with `yaml_reader.py` or `json_reader.py`. Each document
becomes a tree of values with line numbers, defined in `tree.py`. Compose files are a dialect for the same
YAML reader. `json_values.py` is a faster parser for the bodies of API requests. `settings.py` parses
configuration files, and never quotes them in an error message, because they may contain passwords.
`yaml_writer.py` and `jsonpath.py` produce output.

The package knows nothing about API objects: `objects.manifests` converts the trees to those.
"""
