"""Reads and writes YAML and JSON text, with error messages that name the line and the fix.

Start with `documents`, which parses a file into the trees of `tree`, using `yaml_reader` or `json_reader`.
`json_values` is a faster parser for the bodies of API requests, and `settings` reads configuration files that
may contain secrets. `yaml_writer` and `jsonpath` produce output.

The package knows nothing about API objects: `objects.manifests` converts the trees to those.
"""
