"""Orchestra: a conformant Kubernetes in one Python package.

`orchestra.client` is the public API, and docs/development/architecture.md describes the other packages.
Importing it changes nothing in the importing program.
"""

__version__ = "0.8.0.dev0"
