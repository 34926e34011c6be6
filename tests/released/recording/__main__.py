"""Starts the recording in namespaces without a network, and with neutral paths, host name and machine IDs."""

import subprocess
import sys

from scripts.installer.programs import ROOT, TOOLS
from tests.released.versions import RELEASED, old_code

# The arguments are the release's code, the virtual environment, and the release's folder.
_SCRIPT = """
hostname recorder
mount -t tmpfs none /srv
mkdir /srv/orchestra /srv/venv /srv/home /srv/cluster
mount --bind "$1" /srv/orchestra
mount --bind "$2" /srv/venv
cat /proc/sys/kernel/random/uuid >/srv/boot-id
tr -d - </proc/sys/kernel/random/uuid >/srv/machine-id
echo 'nameserver 127.0.0.1' >/srv/resolv.conf
echo '127.0.0.1 localhost recorder' >/srv/hosts
mount --bind /srv/boot-id /proc/sys/kernel/random/boot_id
for name in machine-id resolv.conf hosts; do mount --bind /srv/$name /etc/$name; done
PYTHONPATH=/srv/orchestra:/srv/orchestra/agents python -P tests/released/recording/offers.py "$3"
python -m tests.released.recording.cluster "$3"
"""


def main(version: str) -> None:
    environment = {
        "PATH": "/srv/venv/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": "/srv/home",
        "ORCHESTRA_TOOLS": str(TOOLS),
    }
    unshare = "unshare", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"
    script = "sh", "-ec", _SCRIPT, "sh", old_code(version), sys.prefix, RELEASED / version
    subprocess.run([*unshare, *script], cwd=ROOT, env=environment, check=True)


if __name__ == "__main__":
    main(sys.argv[1])
