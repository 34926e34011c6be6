"""Helpers for the tests of the conversion: a machine's files in memory, nodes, and a view of the result."""

import secrets
import stat
import textwrap
from collections.abc import Mapping, Sequence
from typing import Any

from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.result import Conversion
from orchestra.features.compose.conversion.target import FileInfo, Target
from orchestra.features.compose.loading import MemoryReader, load_project
from orchestra.features.compose.project import Project
from orchestra.objects.codec import to_manifest
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.pods.docker_options import options_of
from orchestra.objects.pods.placement import selects_node
from orchestra.pb import core

HOME = "/home/ann"


class MemoryFiles:
    """Implements `Files`. A value is a file's content, or its content and its permissions.

    A folder whose name ends in `-link` is a symbolic link to the folder without that ending.
    """

    def __init__(self, files: Mapping[str, bytes | tuple[bytes, int]]) -> None:
        self._files = {
            path: each if isinstance(each, tuple) else (each, 0o644) for path, each in files.items()
        }

    def real_path(self, path: str) -> str:
        return path.replace("-link", "")

    def stat(self, path: str) -> FileInfo:
        path = self.real_path(path)
        if path in self._files:
            content, mode = self._files[path]
            return FileInfo(stat.S_IFREG | mode, len(content))
        if self.list_folder(path, 1):
            return FileInfo(stat.S_IFDIR | 0o755, 0)
        raise FileNotFoundError(path)

    def list_folder(self, path: str, count_max: int) -> list[str]:
        below = (each.removeprefix(f"{path}/") for each in self._files if each.startswith(f"{path}/"))
        return sorted({each.partition("/")[0] for each in below})[:count_max]

    def read(self, path: str, bytes_max: int) -> bytes:
        return self._files[path][0][:bytes_max]


def node(name: str, architecture: str = "arm64", *, enforces_policies: bool = True) -> core.Node:
    made = core.Node()
    made.metadata.name = name
    made.metadata.labels.update({"kubernetes.io/hostname": name, "kubernetes.io/arch": architecture})
    made.status.conditions.add(type="Ready", status="True")
    made.status.conditions.add(type="PoliciesEnforced", status=str(enforces_policies), message="no nftables")
    return made


NODES = (node("n1"), node("n2"), node("n3"))


class Converted:
    """A conversion, with short ways to look at it."""

    def __init__(self, project: Project, conversion: Conversion) -> None:
        self.project = project
        self.conversion = conversion
        # The objects as a cluster would store them.
        self.stored: list[ApiObject] = [copy_of(obj) for obj in conversion.objects]
        for obj in self.stored:
            set_defaults(obj)

    def all(self, kind: str) -> dict[str, Any]:
        return {obj.metadata.name: obj for obj in self.conversion.objects if kind_of(obj).kind == kind}

    def manifest(self, kind: str, name: str) -> Any:
        return to_manifest(self.all(kind)[name])

    def workload(self, service: str) -> Any:
        found = self.conversion.services[service]
        return self.all(found.kind)[found.workload]

    def template(self, service: str) -> Any:
        return template_of(self.workload(service))

    def container(self, service: str) -> Any:
        spec = self.template(service).spec
        name = self.conversion.services[service].container
        return next(each for each in (*spec.containers, *spec.initContainers) if each.name == name)

    def options(self, service: str) -> Any:
        return options_of(self.template(service))[self.container(service).name]

    def mounts(self, service: str) -> dict[str, str]:
        """Returns what is mounted at each path, such as `claim data/sub`, `host /srv` or `Secret`."""
        sources = {each.name: each.volumeSource for each in self.template(service).spec.volumes}
        found = {}
        for mount in self.container(service).volumeMounts:
            source = sources[mount.name]
            if source.HasField("persistentVolumeClaim"):
                text = f"claim {source.persistentVolumeClaim.claimName}/{mount.subPath}".rstrip("/")
            elif source.HasField("hostPath"):
                text = f"host {source.hostPath.path}"
            else:
                text = source.ListFields()[0][0].name
            found[mount.mountPath] = text
        return found

    def nodes(self, service: str) -> list[str]:
        """Returns those of NODES on which a service may run."""
        return [each.metadata.name for each in NODES if selects_node(self.template(service).spec, each)]

    def notes(self, level: str) -> str:
        return "\n".join(str(note) for note in self.conversion.notes if note.level == level)


def run(
    text: str,
    *,
    files: Mapping[str, bytes | tuple[bytes, int]] | None = None,
    after: Converted | Sequence[ApiObject] = (),
    directory: str = f"{HOME}/shop",
    project: str = "shop",
    may_fail: bool = False,
    disk: MemoryFiles | None = None,
    **facts: Any,
) -> Converted:
    """Converts a file for a remote cluster with NODES. `after` is what the cluster has already."""
    files = files or {}
    texts = {name: each for name, each in files.items() if isinstance(each, bytes)}
    reader = MemoryReader({**texts, "compose.yaml": textwrap.dedent(text).lstrip("\n").encode()}, directory)
    loaded = load_project(["compose.yaml"], reader=reader, environment={"HOME": HOME}, name=project)
    defaults = {
        "nodes": NODES,
        "salt": secrets.token_hex(16),
        "existing": after.stored if isinstance(after, Converted) else after,
        "files": disk
        or MemoryFiles(
            {name if name[0] == "/" else f"{directory}/{name}": each for name, each in files.items()}
        ),
    }
    result = Converted(loaded, convert(loaded, Target(**defaults | facts)))
    assert may_fail or not result.notes("error")
    return result


def service(keys: str, rest: str = "") -> str:
    """Returns a file with the one service `app`. `keys` and `rest` are in YAML's flow style."""
    return f"services:\n  app: {{image: app, {keys}}}\n{rest}"
