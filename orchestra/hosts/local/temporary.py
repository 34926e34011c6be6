"""Removes the temporary data directory of a local cluster, whose files may belong to subordinate ids."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from orchestra.base.system import rootless
from orchestra.objects.volumes import DATA_FOLDER, VOLUMES_FOLDER


def remove_temporary(data_dir: Path, keeps_volumes: bool) -> str:
    """Removes the directory, unless it `keeps_volumes` that have data. Returns what to tell the user then."""
    has_ids = bool(os.geteuid()) and not rootless.why_no_ids()
    if has_ids:
        # A process of its own, because nothing leads back out of a user namespace.
        words = [sys.executable, "-P", "-m", __name__, str(data_dir), *["keep"] * keeps_volumes]
        subprocess.run(words, stdin=subprocess.DEVNULL, start_new_session=True, check=False)
    else:
        _remove(data_dir, keeps_volumes)
    if not keeps_volumes or not any(data_dir.glob(f"*/{VOLUMES_FOLDER}/*")):
        return ""
    how = f" with `unshare --map-auto -r rm -r {shlex.quote(str(data_dir))}`" * has_ids
    return f"{data_dir} stays, because volumes have data: delete it{how}, or give it to --data-dir"


def _remove(data_dir: Path, keeps_volumes: bool) -> None:
    folders = data_dir.glob(f"*/{VOLUMES_FOLDER}/*/{DATA_FOLDER}") if keeps_volumes else ()
    if not any(each.is_dir() and (not os.access(each, os.R_OK) or os.listdir(each)) for each in folders):
        shutil.rmtree(data_dir, ignore_errors=True)


if __name__ == "__main__":
    from orchestra_agent.network.rootless import user_namespace

    user_namespace.enter_for(Path(sys.argv[1]))
    _remove(Path(sys.argv[1]), len(sys.argv) > 2)
