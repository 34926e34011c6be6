"""Reads and writes YAML and JSON text, with error messages that name the line and the fix.

Start with `documents.py`, which parses a file with `yaml_reader.py` or `json_reader.py`. Each document
becomes a tree of values with line numbers, defined in `tree.py`. Compose files and the
configuration files of `settings.py` are dialects for the same YAML reader, and become the same trees.
`json_values.py` is a faster parser for the bodies of API requests.
`yaml_writer.py` and `jsonpath.py` produce output.

The package knows nothing about API objects: `objects.manifests` converts the trees to those.
"""
