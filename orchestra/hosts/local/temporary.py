"""Removes the temporary data directory of a local cluster, such as one that `orchestra up` has started.

Rootless containers create files that belong to the user's subordinate ids (/etc/subuid). The user can delete
those only from inside a user namespace, so this module then runs itself as a program that enters one.
"""

import os
import shlex
import subprocess
import sys
from pathlib import Path

from orchestra.base.system import rootless
from orchestra.base.system.namespace_rules import launcher_words
from orchestra.objects.volumes import DATA_FOLDER, VOLUMES_FOLDER
from orchestra.objects.volumes.drbd import MIRROR_FOLDER

# The start of the name of each temporary data directory.
TEMPORARY_PREFIX = "orchestra-up-"


def remove_temporary(data_dir: Path, keeps_volumes: bool) -> str:
    """Removes the directory, unless `keeps_volumes` is set and a persistent volume in it has data.

    Returns a message for the user if the directory stays, and otherwise "".
    """
    has_subordinate_ids = os.geteuid() != 0 and not rootless.why_no_ids()
    if has_subordinate_ids:
        # This takes a separate process, because a process cannot leave a user namespace again.
        command = [*launcher_words(), sys.executable, "-P", "-m", __name__, str(data_dir)]
        if keeps_volumes:
            command.append("keep")
        subprocess.run(command, stdin=subprocess.DEVNULL, start_new_session=True, check=False)
    else:
        _remove(data_dir, keeps_volumes)
    if not keeps_volumes or not any(data_dir.glob(f"*/{VOLUMES_FOLDER}/*")):
        return ""
    how = f" with `unshare --map-auto -r rm -r {shlex.quote(str(data_dir))}`" if has_subordinate_ids else ""
    return f"{data_dir} stays, because volumes have data: delete it{how}, or give it to --data-dir"


def _remove(data_dir: Path, keeps_volumes: bool) -> None:
    # Each node has a folder in `data_dir`, and keeps a volume's files in NODE/volumes/VOLUME/data.
    # A mirrored volume has them in an image in NODE/volumes/VOLUME/mirror.
    patterns = (f"*/{VOLUMES_FOLDER}/*/{name}" for name in (DATA_FOLDER, MIRROR_FOLDER))
    if keeps_volumes and any(_may_have_data(each) for pattern in patterns for each in data_dir.glob(pattern)):
        return
    from orchestra_agent.node.tree_removal import remove_tree

    # Unlike `shutil.rmtree`, this does not delete the files of a volume that is still mounted in the folder.
    remove_tree(data_dir)


def _may_have_data(volume: Path) -> bool:
    """Whether a volume's folder is not empty, or cannot be read."""
    return volume.is_dir() and (not os.access(volume, os.R_OK) or bool(os.listdir(volume)))


if __name__ == "__main__":
    from orchestra_agent.network.rootless import user_namespace

    data_directory = Path(sys.argv[1])
    # Become root in a user namespace that owns the directory's files, including those of subordinate ids.
    user_namespace.enter_for(data_directory)
    _remove(data_directory, keeps_volumes=len(sys.argv) > 2)
