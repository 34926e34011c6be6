"""Orchestra: a conformant Kubernetes in one Python package.

`orchestra.client` is the public API, and docs/development/architecture.md describes the other packages.
Importing it adds the finder of `orchestra.moved`, and changes nothing else in the importing program.
"""

import sys

from orchestra.moved import Finder

# This import hook resolves the old path of a module that has moved since an earlier release.
sys.meta_path.insert(0, Finder())

__version__ = "0.8.0.dev0"
