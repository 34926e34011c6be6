"""The flags with which a command's `--help` and its reference page begin.

`tests/unit/cli/test_common_flags.py` checks the names, and that every command with many flags has a row.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.cli.flags import Flag

_LABEL_FLAGS: Final = "overwrite selector all list"
# By the command's full name. A row has the flags' long names, in the order in which they are shown.
COMMON_FLAGS: Final = {
    "up": "detach filename watch agents masters data-dir port",
    "install": "join set upgrade yes",
    "master": "config name data-dir listen advertise join initial-cluster backup-to",
    "agent": "config join name data-dir master labels address public-address",
    "apply": "filename kustomize recursive wait timeout dry-run prune",
    "get": "output all-namespaces selector watch show-labels sort-by",
    "expose": "host sign-in private port target-port type name",
    "run": "image stdin tty rm env port restart command",
    "delete": "filename selector all wait force",
    "logs": "follow container previous tail since timestamps selector",
    "push": "base platform include",
    "autoscale": "min max cpu memory",
    "set env": "env from list containers",
    "set resources": "requests limits containers",
    "label": _LABEL_FLAGS,
    "annotate": _LABEL_FLAGS,
    "drain": "ignore-daemonsets delete-emptydir-data force timeout",
    "compose up": "detach build wait pull force-recreate remove-orphans file project-name",
    "compose down": "volumes remove-orphans file project-name",
    "compose ps": "all quiet format file project-name",
    "compose logs": "follow tail since timestamps",
    "compose exec": "user env workdir no-tty",
    "compose run": "rm env entrypoint volume service-ports no-deps detach",
    "compose create": "build pull force-recreate",
    "compose pull": "quiet ignore-pull-failures include-deps",
    "compose build": "no-cache pull build-arg",
    "compose config": "quiet services format output",
    "fleet up": "filename masters fix dry-run mirrored restore",
    "fleet add": "roles filename fix dry-run",
    "fleet upgrade": "to drain dry-run",
    "sign-in enable": "issuer client-id client-secret-file username-claim groups-claim",
    "backup enable": "password-file s3-endpoint s3-credentials-file schedule dry-run yes",
    "snapshot restore": "data-dir at password-file key-file name initial-cluster",
    "snapshot restore-namespace": "at to-namespace overwrite password-file key-file",
    "snapshot restore-volumes": "at to-namespace storage-class password-file key-file",
    "chaos rehearse": "all-namespaces nodes max-gap yes",
}


def split_common(command_name: str, flags: Sequence[Flag]) -> tuple[list[Flag], list[Flag]]:
    """Returns a command's common flags in the order of its row, and its other flags sorted by name."""
    names = COMMON_FLAGS.get(command_name, "").split()
    common = [flag for name in names for flag in flags if flag.name == name]
    others = sorted((flag for flag in flags if flag.name not in names), key=lambda flag: flag.name)
    return common, others
