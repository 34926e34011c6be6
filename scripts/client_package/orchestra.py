"""Replaces itself with the package `orchestra`: the whole product's if that is installed, or else the client's.

Python prefers a package to a module in the same folder, so this file does not run beside an ordinary installation
of the product. A .pth file alone would not do: Python ignores it after `pip install --target`, and it would hide
an editable installation that uses an import hook.
"""

import os
import sys
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import module_from_spec

_HERE = os.path.dirname(os.path.abspath(__file__))
_CLIENT = os.path.join(_HERE, "orchestra_client_files")


def _find_product() -> ModuleSpec | None:
    elsewhere = [entry for entry in sys.path if os.path.abspath(entry) not in (_HERE, _CLIENT)]
    for finder in sys.meta_path:
        # Python 3.11 still allows a finder that has only `find_module`.
        if not hasattr(finder, "find_spec"):
            continue
        spec = finder.find_spec("orchestra", elsewhere if finder is PathFinder else None)
        # An import hook may find this very file, and a user's folder may have the same name.
        if spec is None or spec.origin is None or not spec.submodule_search_locations:
            continue
        if os.path.isdir(os.path.join(os.path.dirname(spec.origin), "cli")):
            return spec
    return None


def _load(spec: ModuleSpec | None) -> None:
    if spec is None or spec.loader is None:
        raise ImportError(f"{_CLIENT} is missing: install orchestra-client again", name="orchestra")
    # An import returns the entry that sys.modules has after the module has run.
    sys.modules["orchestra"] = package = module_from_spec(spec)
    spec.loader.exec_module(package)


_product = _find_product()
_load(_product or PathFinder.find_spec("orchestra", [_CLIENT]))

if __name__ == "__main__":
    if _product is None:
        sys.exit("error: only orchestra-client is installed: the command line is part of orchestra-cluster")
    import runpy

    runpy.run_module("orchestra", run_name="__main__", alter_sys=True)
