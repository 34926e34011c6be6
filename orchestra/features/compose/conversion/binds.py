"""Decides what each bind mount of a Compose project becomes.

| The source                                  | It becomes                                              |
|---------------------------------------------|---------------------------------------------------------|
| is the same on all machines: /etc/localtime | a hostPath on any node                                  |
| has a stored location (see `locations.py`)  | what it was before, if that is this project's           |
| is on this machine, which is a node         | a hostPath, and the pod is pinned to this machine       |
| is relative, and is configuration           | a read-only copy in a ConfigMap or a Secret             |
| is relative, and is a data folder           | a PersistentVolumeClaim, which starts with its files    |
| is absolute                                 | a hostPath, and the pod is pinned to one node           |

A source is *relative* if it is in the project's folder, or was written as a relative path or with `~`.
"""

import posixpath
import re
import stat
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.builds import image_name
from orchestra.features.compose.conversion.claims import Claims
from orchestra.features.compose.conversion.container.content import Content
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data import folders
from orchestra.features.compose.conversion.data.ownership import check_ownership, stays_in_other_folder
from orchestra.features.compose.conversion.data.recorded import recorded_data
from orchestra.features.compose.conversion.extension import EXTENSION
from orchestra.features.compose.conversion.files import CannotCopy, looks_secret, read_content
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.conversion.locations import DataLocation, Locations
from orchestra.features.compose.project import KeyPath, Project
from orchestra.objects.pods.placement import selects_node
from orchestra.objects.problems.missing_data import start_empty_advice
from orchestra.objects.volumes.folder_records import PLACEHOLDER

_ON_EVERY_MACHINE: Final = re.compile(
    r"/etc/(localtime|timezone|TZ|os-release|ssl/certs(/ca-certificates\.crt)?|ca-certificates)"
    r"|/usr/share/ca-certificates|/dev/(null|zero|u?random|shm|fuse|net/tun)"
    r"|/(usr/share/zoneinfo|(usr/)?lib/modules|sys/fs/cgroup)(/.*)?"
)
# Writable folders that hold an application's state, by their path in the container or their own name.
_DATA_TARGET: Final = re.compile(r"/(var/(lib|log|opt|spool|cache)|bitnami|config|backups?|media)(/.*)?")
_DATA_NAME: Final = re.compile(
    r"(.*[-_.])?((app|pg)?data|db|database|storage|uploads?|logs?|cache|backups?)", re.I
)
# Folders that programs only read, although few Compose files say so.
_CONFIG_TARGET: Final = re.compile(r"/(etc|usr/share|usr/local/etc|docker-entrypoint[^/]*|run/secrets)(/.*)?")
_DATA_FILE: Final = re.compile(r".*\.(db|sqlite3?|log|rdb|aof)|acme\.json", re.I)
_FILE_NAME: Final = re.compile(
    r".*\.(ya?ml|json|toml|ini|conf|cnf|cfg|xml|env|sh|sql|py|js|php|txt|html|pem|crt|key|properties|db"
    r"|sqlite3?)|Caddyfile",
    re.I,
)


@dataclass(frozen=True, slots=True)
class BindMount:
    """One service's use of a path of the host."""

    group: Group
    member: Member
    # The absolute path, as the model has it.
    source: str
    target: str
    read_only: bool
    # Whether a missing source is created as a folder.
    creates_source: bool
    # The value of `x-orchestra.copy`.
    copy: bool | None
    path: KeyPath
    # Whether it is a named volume whose `driver_opts` bind a folder. Docker requires that folder to exist.
    is_volume: bool = False


class HostPath(NamedTuple):
    """The decision to mount a path of the node."""

    path: str
    # The `type` of the hostPath volume.
    path_type: str = ""


class ClaimPath(NamedTuple):
    """The decision to mount a PersistentVolumeClaim, or a folder in it."""

    claim: str
    sub_path: str = ""


class Copy(NamedTuple):
    """The decision to mount a copy of the files, in a Secret or a ConfigMap."""

    content: Content
    # The source's base name, after which the object is named.
    name: str
    is_secret: bool


def is_on_every_machine(path: str) -> bool:
    """Whether a path holds no data, and means the same on every node."""
    return _ON_EVERY_MACHINE.fullmatch(path) is not None


def looks_like_data(source: str, target: str) -> bool:
    """Whether a folder that a container writes to probably holds the program's state."""
    has_data_name = any(_DATA_NAME.fullmatch(posixpath.basename(path)) for path in (source, target))
    return has_data_name or _DATA_TARGET.fullmatch(target) is not None


def source_name(project: Project, source: str) -> str:
    """Returns a source in a form that is the same on every machine: `./data`, `../data`, `~/a` or `/mnt`."""
    path = source.replace("\\", "/") if not source.startswith("/") else source
    directory = (
        project.directory.replace("\\", "/") if not project.directory.startswith("/") else project.directory
    )
    parts = [part for part in path.split("/") if part not in ("", ".")]
    base = [part for part in directory.split("/") if part]
    common = 0
    while common < min(len(parts), len(base)) and parts[common] == base[common]:
        common += 1
    is_inside = bool(base) and common == len(base)
    written = project.relative_paths.get(source, "")
    if written.startswith("~") and not is_inside:
        return posixpath.normpath(written.replace("\\", "/"))
    # A path with a Windows drive letter cannot be a path on a node.
    if path.startswith("/") and not is_inside and not written:
        return "/" + "/".join(parts)
    return "/".join([*([".."] * (len(base) - common) or ["."]), *parts[common:]])


class Binds:
    """Decides on all bind mounts of a project together, since services may share folders."""

    def __init__(
        self, context: Context, claims: Claims, locations: Locations, mounts: Sequence[BindMount]
    ) -> None:
        self._context = context
        self._claims = claims
        self._locations = locations
        # The mounts of each source, by its `source_name`.
        self._mounts: dict[str, list[BindMount]] = {}
        for mount in mounts:
            self._mounts.setdefault(source_name(context.project, mount.source), []).append(mount)
        # By `source_name`: the files, or why they cannot be copied, or None if the source is missing.
        self._contents: dict[str, Content | CannotCopy | None] = {}

    def decide(self, mount: BindMount) -> HostPath | ClaimPath | Copy | None:
        """Returns what a mount becomes, or None after reporting why it is left out."""
        name = source_name(self._context.project, mount.source)
        if mount.copy:
            return self._copy(mount, name)
        if name == "/etc/timezone" and self._context.target.local_nodes and not self._exists(name):
            # Many distributions lack this file. A folder of that name would confuse the node's own programs.
            self._context.info(mount.path, f"is left out, because this machine has no {name}")
            return None
        if is_on_every_machine(name) or (mount.group.is_global and name.startswith("/")):
            # With the type Directory, a node whose disk is not mounted does not create a volume's folder.
            return HostPath(name, "Directory" if mount.is_volume else "")
        if name.startswith("/var/lib/docker"):
            self._context.warn(
                mount.path, "has none of the cluster's containers, because Docker does not run them"
            )
        stored = self._locations.find(mount.member.name, name)
        if stored is None:
            self._report_changed_source(mount, name)
            if f"folder:{name}" in self._claims.stored:
                return self._claim(mount, name, name)
        elif stored.claim_folder:
            self._check_ownership(mount, stored)
            return self._claim(mount, name, stored.claim_folder)
        local_nodes = self._local_nodes_for(mount.group)
        if stored is not None and set(stored.nodes).isdisjoint(local_nodes):
            if mount.read_only and self._is_configuration(name):
                self._context.info(mount.path, f"{stored.path} on the node {stored.nodes[0]} is not used")
                return self._copy(mount, name)
            if local_nodes and self._replaces_lost_files(name, stored):
                self._context.info(mount.path, f"was on the node {stored.nodes[0]}, which no longer exists")
            elif self._still_applies(mount.group, stored, mount.path):
                self._check_ownership(mount, stored)
                return self._stay(mount, stored)
        if local_nodes and not self._needs_copy_on_each_node(mount, name):
            return self._on_this_machine(mount, name, stored)
        if name.startswith("/"):
            return self._on_a_node(mount, name)
        if self._is_configuration(name) or self._is_file(name):
            return self._copy(mount, name)
        return self._claim(mount, name, self._outermost_data_folder(name))

    def _use(self, mount: BindMount) -> folders.Use:
        image = image_name(self._context.project, mount.member.name)
        return folders.Use(mount.member.name, mount.target, folders.program_of(image))

    def _check_ownership(self, mount: BindMount, stored: DataLocation) -> None:
        uses = [self._use(each) for each in self._mounts[stored.source]]
        check_ownership(self._context, self._locations, stored, uses, mount.path)

    def _located(self, mount: BindMount, location: DataLocation) -> DataLocation:
        """Returns a location as that of this mount, and of the present folder."""
        service, target, program = self._use(mount)
        known = folders.with_folder(self._locations.folders_of(location), self._locations.folder)
        is_absolute = location.source.startswith("/")
        return replace(
            location, service=service, target=target, program=program, folders=() if is_absolute else known
        )

    def _report_changed_source(self, mount: BindMount, name: str) -> None:
        """Warns if a mount had another source, as `$HOME/data` has on another machine."""
        for old in self._locations.stored:
            is_visible_here = not set(old.nodes).isdisjoint(self._context.target.local_nodes)
            if (old.service, old.target) == (mount.member.name, mount.target) and not is_visible_here:
                self._context.warn(mount.path, f"was {old.place}, and nothing is moved from there to {name}")

    def pin_resource(self, group: Group, member: Member, name: str, path: KeyPath) -> None:
        """Keeps a pod with something that only one machine has, such as a USB device or an IP address."""
        stored = self._locations.find(member.name, name)
        nodes = self._local_nodes_for(group)
        if stored is not None and self._still_applies(group, stored, path):
            nodes = stored.nodes
        self._locations.pin(group, DataLocation(member.name, name, nodes=nodes), path)

    def _local_nodes_for(self, group: Group) -> tuple[str, ...]:
        """Returns the nodes of this machine, or none if the pod's constraints exclude them all."""
        target = self._context.target
        local = [node for node in target.nodes if node.metadata.name in target.local_nodes]
        if local and not any(selects_node(group.template.spec, node) for node in local):
            return ()
        return tuple(sorted(target.local_nodes))

    def _needs_copy_on_each_node(self, mount: BindMount, name: str) -> bool:
        target = self._context.target
        has_other_machines = any(node.metadata.name not in target.local_nodes for node in target.nodes)
        return mount.group.is_global and has_other_machines and self._is_configuration(name)

    def _is_lost(self, stored: DataLocation) -> bool:
        nodes = self._context.target.nodes
        return bool(nodes) and not any(node.metadata.name in stored.nodes for node in nodes)

    def _replaces_lost_files(self, name: str, stored: DataLocation) -> bool:
        """Whether this machine has files for a source that is only read, and whose node is gone."""
        is_read_only = all(each.read_only for each in self._mounts[name])
        return is_read_only and self._is_lost(stored) and not self._is_empty(name)

    def _still_applies(self, group: Group, stored: DataLocation, path: KeyPath) -> bool:
        """Whether a pod stays on the nodes of a stored location. If it leaves them, that is reported."""
        context = self._context
        was = f"{stored.path or stored.source} was on the node {stored.nodes[0]}"
        if group.required_node and group.required_node not in stored.nodes:
            is_own = any(member.name == stored.service for member in group.members)
            # Another service may use the same path on another node.
            if is_own or stored.service not in context.services:
                context.warn(path, f"{was}, and nothing is moved from there to {group.required_node}")
            return False
        if self._is_lost(stored):
            context.error(
                path,
                f"{was}, which is not in the cluster: bring it back, run `orchestra backup restore "
                f"{stored.source} -n {context.namespace}`, or choose another node with "
                f"`{EXTENSION}: {{node: NAME}}`",
            )
        return True

    def _stay(self, mount: BindMount, stored: DataLocation) -> HostPath:
        """Keeps a source at its stored location, which is not this machine's folder."""
        message = f"stays at {stored.path} on the node {stored.nodes[0]}"
        if not stored.source.startswith("/") and self._is_configuration(stored.source):
            self._context.warn(
                mount.path, f"{message}, so the files here are not used: `:ro` has them copied"
            )
        else:
            self._context.info(mount.path, message)
        self._locations.pin(mount.group, self._located(mount, stored), mount.path)
        return HostPath(stored.path, stored.path_type)

    def _on_a_node(self, mount: BindMount, name: str) -> HostPath:
        """Uses an absolute path on another machine. `placement.py` chooses the node."""
        path_type = "Directory" if mount.is_volume else ""
        if not mount.creates_source and not path_type:
            # A hostPath can only be required to exist if it is known to be a file or a folder.
            self._context.info(mount.path, f"{name} is created as a folder if the node lacks it")
        location = DataLocation(mount.member.name, name, name, path_type=path_type, target=mount.target)
        self._locations.pin(mount.group, location, mount.path)
        return HostPath(name, path_type)

    def _on_this_machine(self, mount: BindMount, name: str, stored: DataLocation | None) -> HostPath | None:
        context = self._context
        nodes = self._local_nodes_for(mount.group)
        if stored is not None and not set(stored.nodes).isdisjoint(nodes):
            is_other = folders.real_path(context, stored.path) != folders.real_path(context, mount.source)
            # A project that was moved has its data with it.
            lacks_data = is_other and self._has_only_placeholders(name) and self._exists(stored.path)
            if lacks_data and stays_in_other_folder(
                context,
                self._locations,
                stored,
                self._use(mount),
                mount.path,
                is_writable=not mount.read_only,
            ):
                return self._stay(mount, stored)
            if is_other:
                message = f"is {mount.source} from now on, and was {stored.path}"
                if not mount.read_only and self._exists(stored.path):
                    context.warn(mount.path, f"{message}, whose files are not moved")
                else:
                    context.info(mount.path, message)
            # The stored nodes are kept, so that adding a node on this machine does not replace the pod.
            nodes = stored.nodes if set(stored.nodes) <= set(nodes) else nodes
        path_type = ""
        if not mount.creates_source:
            if not self._exists(mount.source):
                advice = (
                    "create it, or mount its disk"
                    if mount.is_volume
                    else "create it, or set bind.create_host_path"
                )
                context.error(mount.path, f"{mount.source} does not exist: {advice}")
                return None
            # With a type, the pod waits while the path is missing, for example until its disk is mounted.
            path_type = {stat.S_IFDIR: "Directory", stat.S_IFREG: "File"}.get(
                folders.file_type(context, mount.source), ""
            )
        elif not self._exists(mount.source) and self._is_file(name):
            context.warn(
                mount.path,
                f"{mount.source} does not exist, so it is created as a folder, as in Docker. If it is meant "
                "to be a file, create that first",
            )
        if any(node.metadata.name not in context.target.local_nodes for node in context.target.nodes):
            context.info(
                mount.member.path("volumes"), f"runs on {nodes[0]}, this machine, which has its bind mounts"
            )
        location = self._located(mount, DataLocation(mount.member.name, name, mount.source, nodes, path_type))
        self._locations.pin(mount.group, location, mount.path)
        return HostPath(mount.source, path_type)

    def _copy(self, mount: BindMount, name: str) -> Copy | None:
        context = self._context
        content = self._content(name)
        if isinstance(content, CannotCopy):
            advice = "put it into the image, or onto a node and mount it by its absolute path"
            context.error(mount.path, f"{name} {content}, so it is not copied into the cluster: {advice}")
            return None
        if content is None:
            problem = "needs the project's files" if context.target.files is None else "does not exist"
            context.error(mount.path, f"{name} {problem}. A `configs` entry with `content` can replace it")
            return None
        if mount.member.has_other_user:
            # The copies belong to root, whereas the originals probably belong to this user. So the owner's
            # permissions to read and execute are given to the group and to others too.
            files = [file._replace(mode=file.mode | (file.mode >> 6 & 0o5) * 0o11) for file in content.files]
            readable = content._replace(files=files)
        else:
            readable = content
        base_name = posixpath.basename(name)
        is_data_file = not content.is_folder and (
            not content.files[0].content or _DATA_FILE.fullmatch(base_name)
        )
        is_written = is_data_file or (content.is_folder and not _CONFIG_TARGET.fullmatch(mount.target))
        if is_written and not mount.read_only and not mount.copy:
            remedy = f"set `{EXTENSION}: {{copy: false}}`" if content.is_folder else "mount its folder"
            is_deployed = context.is_deployed_with_copy(mount.member.name, mount.target)
            report = context.warn if is_deployed else context.error
            report(
                mount.path,
                f"{name} would be a read-only copy, because the service does not run on this machine. If the "
                f"service only reads it, add `:ro`. To keep what it writes in a claim, {remedy}",
            )
        else:
            suffix = "" if mount.read_only else ", and the copy is read-only"
            context.info(mount.path, f"{name} is copied into the cluster{suffix}")
        return Copy(readable, base_name, looks_secret(name, content))

    def _claim(self, mount: BindMount, name: str, folder: str) -> ClaimPath:
        """Puts a source into the claim of `folder`, which is the source itself or a folder above it."""
        context = self._context
        identity = f"folder:{folder}"
        claim = self._claims.ensure(identity, folder if folder.strip("./") else "project", mount.path)
        self._locations.record(
            self._located(mount, DataLocation(mount.member.name, name, claim_folder=folder))
        )
        is_pasted = context.target.files is None
        data = recorded_data(context, name, mount.target)
        if folder in self._mounts and not self._is_empty(folder):
            context.local_folders[claim] = self._mounts[folder][0].source
        if identity in self._claims.stored:
            suffix = "" if is_pasted else ", and not on this machine"
            context.info(mount.path, f"{name} is in the claim {claim}{suffix}")
        elif identity in context.target.imported_volumes:
            context.info(mount.path, f"{name} is copied into the claim {claim}")
        elif data is not None and not mount.read_only:
            context.error(
                mount.path,
                f"{name} would become an empty claim, but its data is in {data.path} on the node "
                f"{data.node}: run the service there, or run `up` on a node to which you have copied it. "
                f"{start_empty_advice(context.namespace, data.path)}",
            )
        elif is_pasted:
            message = (
                f"{name} becomes the PersistentVolumeClaim {claim}, which starts empty, because a pasted "
                "file comes without its folders"
            )
            # The command line may have deployed this service with a copy of the folder's files.
            is_deployed = context.deployed_container(mount.member.name) is not None
            report = context.warn if is_deployed or mount.read_only else context.info
            report(mount.path, message)
        elif claim in context.local_folders:
            self._report_first_copy(mount, name, claim)
        elif all(each.read_only for each in self._mounts[folder]):
            context.warn(mount.path, f"{name} has no files here, so the container finds an empty folder")
        else:
            context.info(
                mount.path,
                f"{name} becomes the claim {claim}, because the service does not run on this machine",
            )
        return ClaimPath(claim, name.removeprefix(folder).lstrip("/"))

    def _report_first_copy(self, mount: BindMount, name: str, claim: str) -> None:
        context = self._context
        content = self._content(name)
        if context.target.existing is None or context.target.starts_empty:
            context.warn(mount.path, f"{name} becomes the claim {claim}, which starts empty")
        elif isinstance(content, CannotCopy) and mount.read_only:
            context.warn(mount.path, f"{name} {content}, so it is copied into the claim {claim} only once")
        else:
            context.info(
                mount.path, f"{name} is copied into the claim {claim}, which holds its data from now on"
            )

    def _outermost_data_folder(self, name: str) -> str:
        """Returns the folder whose claim holds a source, so that nested mounts see each other's files."""
        for other in sorted(self._mounts, key=len):
            rest = name.removeprefix(f"{other}/")
            if rest != name and not rest.startswith("..") and not self._is_configuration(other):
                stored = self._locations.find("", other)
                if stored is None or stored.claim_folder:
                    return stored.claim_folder if stored else other
        return name

    def _is_configuration(self, name: str) -> bool:
        """Whether a relative source has files that can be copied, and does not look like data."""
        mounts = self._mounts.get(name, [])
        if name.startswith("/") or any(mount.copy is False for mount in mounts):
            return False
        content = self._content(name)
        if not isinstance(content, Content) or not content.files:
            return False
        targets = [mount.target for mount in mounts if not mount.read_only]
        if not targets:
            return True
        if any(_DATA_FILE.fullmatch(posixpath.basename(file.path)) for file in content.files):
            return False
        return not content.is_folder or not any(looks_like_data(name, target) for target in targets)

    def _is_file(self, name: str) -> bool:
        """Whether a source is something other than a folder. For a missing source, its name decides."""
        source = self._mounts[name][0].source
        if self._exists(source):
            return folders.file_type(self._context, source) not in (stat.S_IFDIR, folders.UNKNOWN_TYPE)
        return _FILE_NAME.fullmatch(posixpath.basename(name)) is not None

    def _is_empty(self, name: str) -> bool:
        content = self._content(name)
        return content is None or (isinstance(content, Content) and not content.files)

    def _has_only_placeholders(self, name: str) -> bool:
        """Whether a source is empty but for files such as `.gitkeep`, as in a new checkout."""
        content = self._content(name)
        if not isinstance(content, Content):
            return content is None
        return all(PLACEHOLDER.fullmatch(posixpath.basename(file.path)) for file in content.files)

    def _content(self, name: str) -> Content | CannotCopy | None:
        files = self._context.target.files
        if name not in self._contents and files is not None:
            try:
                source = self._mounts[name][0].source
                self._contents[name] = read_content(files, source, self._context.project.directory)
            except FileNotFoundError:
                self._contents[name] = None
            except CannotCopy as error:
                self._contents[name] = error
        return self._contents.get(name)

    def _exists(self, path: str) -> bool:
        return folders.file_type(self._context, path) != folders.MISSING
