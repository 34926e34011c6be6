"""Keeps modules and names that have moved importable under the paths that earlier releases gave them.

An old path yields the same module object as the new path, so classes, errors and state exist only once.
`orchestra/__init__.py` installs `Finder`. Orchestra itself uses only the new paths. Every process imports
this file, so the long table of moved modules, in `modules.py`, is loaded only when a program uses an old
path.
"""

import sys
from importlib.machinery import ModuleSpec, PathFinder

# This stands in for `typing.TYPE_CHECKING`, because importing `typing` would slow down every process's start.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import CodeType, ModuleType

_PACKAGES = ("orchestra.", "orchestra_agent.")
# Single names that have moved out of a module that still exists. The key is that module's current path.
# The value maps each name to its new "module", or to "module:new_name" if it was also renamed.
MOVED_NAMES = {
    "orchestra.api.grpc.wire": {
        "envelope": "orchestra.objects.envelopes",
        "envelope_of": "orchestra.objects.envelopes",
    },
    "orchestra.cli.config": {
        "config_content": "orchestra.client.context_writing",
        "config_text": "orchestra.client.context_writing",
        "save_config": "orchestra.client.context_writing",
    },
    "orchestra.client.logins": {"login_client": "orchestra.cli.sign_in.login"},
    "orchestra.client.waiting.draining": {
        **dict.fromkeys(
            ("DAEMONS", "UNMANAGED", "LOCAL_DATA", "drain_blocker", "drain_blocker_lines"),
            "orchestra.objects.workloads.drain_blockers",
        ),
        "objection": "orchestra.objects.workloads.drain_blockers:drain_blocker",
        "refused": "orchestra.objects.workloads.drain_blockers:drain_blocker_lines",
    },
    "orchestra.objects.findings.cluster": {"version_findings": "orchestra.hosts.doctor.versions"},
    "orchestra.control.controllers.framework.settings": {"NS_PER_MS": "orchestra.base.units"},
    "orchestra.hosts.local.readiness": {
        "log": "orchestra.client.waiting.watches",
        "pod_network_obstacle": "orchestra.client.waiting.readiness",
        "wait_for_object": "orchestra.client.waiting.readiness",
    },
    "orchestra.objects.defaults": {"set_defaults": "orchestra.objects.generic.defaults"},
    "orchestra.objects.docs": {
        "SHARED": "orchestra.objects.generic.docs",
        "field_doc": "orchestra.objects.generic.docs",
        "message_doc": "orchestra.objects.generic.docs",
    },
    "orchestra.objects.strategies.strategy": {"copy_field": "orchestra.objects.copying"},
    "orchestra.objects.validation": {
        "validate_create": "orchestra.objects.generic.validation",
        "validate_status_update": "orchestra.objects.generic.validation",
        "validate_update": "orchestra.objects.generic.validation",
        "warnings_of": "orchestra.objects.generic.validation",
    },
    "orchestra.objects.workloads.templates": {"template_of": "orchestra.objects.generic.templates"},
}


class _Alias:
    """A loader that makes an old path refer to the module at the new path, whose spec is `target`."""

    def __init__(self, target: "ModuleSpec") -> None:
        self._target = target

    def create_module(self, spec: "ModuleSpec") -> None:
        """Returns None, so that Python creates the placeholder module that `exec_module` replaces."""

    def exec_module(self, module: "ModuleType") -> None:
        from importlib import import_module

        # An import returns the entry that sys.modules has after the loader has run.
        sys.modules[module.__name__] = import_module(self._target.name)

    def get_code(self, name: str) -> "CodeType":
        """Returns the module's code, which `python -m OLD.PATH` runs."""
        code: CodeType = self._target.loader.get_code(self._target.name)  # type: ignore[union-attr]
        return code


def _spec_with_moved_names(name: str, path: "Sequence[str] | None") -> "ModuleSpec | None":
    """Finds a module as Python does, and gives it a `__getattr__` for the names in MOVED_NAMES."""
    from importlib import import_module
    from importlib.machinery import SourceFileLoader

    new_locations = MOVED_NAMES[name]

    def fetch(attribute: str) -> object:
        if attribute not in new_locations:
            raise AttributeError(f"module {name!r} has no attribute {attribute!r}")
        module, _, renamed = new_locations[attribute].partition(":")
        return getattr(import_module(module), renamed or attribute)

    class Loader(SourceFileLoader):
        def exec_module(self, module: "ModuleType") -> None:
            super().exec_module(module)
            vars(module)["__getattr__"] = fetch

    spec = PathFinder.find_spec(name, path)
    if spec is not None and isinstance(spec.loader, SourceFileLoader):
        spec.loader = Loader(name, spec.loader.path)
    return spec


def _is_below_old_path(name: str) -> bool:
    """Whether the parent package in `name` is an old path."""
    package = name.rpartition(".")[0]
    # For an old path, sys.modules has the moved package, whose `__name__` is its new path.
    return getattr(sys.modules.get(package), "__name__", package) != package


class Finder:
    """Finds modules by their old paths. A path at which a module still exists is not redirected.

    This finder must come before Python's own in `sys.meta_path`. For `old_package.child`, they would find the
    file in the new package's folder, and load it as a second module, separate from `new_package.child`.
    """

    def find_spec(
        self, name: str, path: "Sequence[str] | None", target: object = None
    ) -> "ModuleSpec | None":
        if not name.startswith(_PACKAGES):
            return None
        if name in MOVED_NAMES:
            return _spec_with_moved_names(name, path)
        if not _is_below_old_path(name):
            current = PathFinder.find_spec(name, path)
            # A spec without a loader is a namespace package: a folder with only a `__pycache__`, left over
            # from a move.
            if current is not None and current.loader is not None:
                return current
        from importlib.util import find_spec

        from orchestra.moved.modules import new_path

        new = new_path(name)
        found = find_spec(new) if new else None
        if found is None:
            return None
        spec = ModuleSpec(name, _Alias(found), origin=found.origin)  # type: ignore[arg-type]
        spec.submodule_search_locations = found.submodule_search_locations
        return spec
