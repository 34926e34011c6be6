"""The two databases of `./scripts/vm mirror-faults`: their manifests, their queries, and connections to them.

The pods have no image, and run the guest's programs on the node's network. So the client can connect to each
node by itself, and would also reach a pod that should not be running any more.
"""

import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import IO, NamedTuple

from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from scripts.virtual import image

# Runs one SQL statement, and returns its result as one line. Raises: OSError.
Query = Callable[[str], str]
Manifest = dict[str, object]

# The class differs from the built-in one only by this parameter, whose default is ten minutes.
REPLACE_SECONDS = 20
_CLASS = "mirrored-impatient"
POSTGRES_PROGRAMS = "/usr/lib/postgresql/17/bin"
# The guest's folder with the archive of a new data directory.
ARCHIVE_FOLDER = "/opt"
# The settings keep the data small. None of them affects durability.
_POSTGRES_SETTINGS = (
    "listen_addresses=*", "unix_socket_directories=", "shared_buffers=8MB", "max_connections=20",
    "min_wal_size=2MB", "max_wal_size=8MB", "autovacuum=off", "jit=off", "max_logical_replication_workers=0",
    "recovery_init_sync_method=syncfs", "log_min_error_statement=panic",
)  # fmt: skip
_INITIALIZE_POSTGRES = f"""cd /tmp
{POSTGRES_PROGRAMS}/initdb --data-checksums --wal-segsize=1 --locale=C --auth=trust --no-sync postgres
echo 'host all all samenet trust' >>postgres/pg_hba.conf
{POSTGRES_PROGRAMS}/postgres --single -D postgres -c exit_on_error=on postgres <<END
CREATE TABLE numbers (n bigint PRIMARY KEY, payload text)
CREATE EXTENSION amcheck
ALTER DATABASE template0 IS_TEMPLATE false
ALTER DATABASE template1 IS_TEMPLATE false
DROP DATABASE template0
DROP DATABASE template1
END
tar -cf postgres.tar -C postgres ."""
_START_POSTGRES = f"""cd /data
if [ ! -d postgres ]; then
    rm -rf new; mkdir -m 700 new; tar -xf {ARCHIVE_FOLDER}/postgres.tar -C new; sync -f .; mv new postgres; sync .
fi
exec {POSTGRES_PROGRAMS}/postgres -D postgres -c {" -c ".join(_POSTGRES_SETTINGS)}"""
# PostgreSQL verifies the checksum of each page that it reads. bt_index_check raises an error for any damage.
_CHECK_POSTGRES = (
    "SELECT coalesce((SELECT string_agg(msg, '; ') FROM verify_heapam('numbers', check_toast => true)), 'ok')"
    " FROM bt_index_check('numbers_pkey', heapallindexed => true) WHERE current_setting('data_checksums') = 'on'"
)
# A connection to a machine without power ends after about three times this long. A blocked write waits.
_KEEPALIVE_SECONDS = 2


class Database(NamedTuple):
    """One database. `name` is also that of its workload and of its claim, and the pod's label `app`."""

    name: str
    kind: str
    volume_mib: int
    # Connects to the database on the node with this IP address. Raises: OSError.
    connect: Callable[[str], AbstractContextManager[Query]]
    # A query for the numbers of all rows, separated by spaces.
    list_rows: str
    # A query whose result is "ok" if the database is intact.
    check_integrity: str


def _query(requests: IO[bytes], answers: IO[bytes], statement: str) -> str:
    requests.write(f"{statement};\n".encode())
    requests.flush()
    answer = answers.readline().decode()
    if not answer.endswith("\n"):
        raise ConnectionError("the statement has failed, or the connection has ended")
    return answer.strip()


@contextmanager
def _connect_to_postgres(address: str) -> Iterator[Query]:
    # Most attempts go to a node without the database, and are not worth a process.
    socket.create_connection((address, 5432), timeout=1).close()
    target = (
        f"host={address} user=postgres sslmode=disable gssencmode=disable connect_timeout=20 keepalives_count=2 "
        f"keepalives_idle={_KEEPALIVE_SECONDS} keepalives_interval={_KEEPALIVE_SECONDS} "
        f"tcp_user_timeout={3000 * _KEEPALIVE_SECONDS}"
    )
    command = [
        "psql",
        "--no-psqlrc",
        "--quiet",
        "--no-align",
        "--tuples-only",
        "--set=ON_ERROR_STOP=1",
        target,
    ]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe) as psql:
        assert psql.stdin is not None
        assert psql.stdout is not None
        assert psql.stderr is not None
        try:
            yield partial(_query, psql.stdin, psql.stdout)
        except ConnectionError:
            raise ConnectionError(psql.stderr.read().decode(errors="replace").strip()) from None
        finally:
            psql.kill()


@contextmanager
def _connect_to_sqlite(address: str) -> Iterator[Query]:
    with socket.create_connection((address, 5433), timeout=1) as connection:
        connection.settimeout(None)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _KEEPALIVE_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _KEEPALIVE_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 3000 * _KEEPALIVE_SECONDS)
        with connection.makefile("wb") as requests, connection.makefile("rb") as answers:
            yield partial(_query, requests, answers)


POSTGRES = Database(
    name="postgres",
    kind="StatefulSet",
    volume_mib=128,
    connect=_connect_to_postgres,
    list_rows="SELECT string_agg(n::text, ' ') FROM numbers",
    check_integrity=_CHECK_POSTGRES,
)
SQLITE = Database(
    name="sqlite",
    kind="Deployment",
    volume_mib=64,
    connect=_connect_to_sqlite,
    list_rows="SELECT group_concat(n, ' ') FROM numbers NOT INDEXED",
    check_integrity="PRAGMA integrity_check",
)
DATABASES = (POSTGRES, SQLITE)


def _postgres_user(system: Path) -> tuple[int, int]:
    """Returns the IDs of the user postgres and of its group in the guest."""
    owner = (system / "root/var/lib/postgresql").stat()
    return owner.st_uid, owner.st_gid


def make_postgres_archive(system: Path, folder: Path) -> Path:
    """Runs the guest's initdb natively in a chroot, and returns the archive. `folder` must not exist."""
    folder.mkdir()
    folder.chmod(0o777)
    script = (
        'mount --bind "$1" "$2/tmp" && mount --rbind /dev "$2/dev" && chroot --userspec="$3" "$2" sh -ec "$4"'
    )
    user = ":".join(map(str, _postgres_user(system)))
    arguments = str(folder), str(system / "root"), user, _INITIALIZE_POSTGRES
    image.run("unshare", "--mount", "sh", "-c", script, "sh", *arguments)
    return folder / "postgres.tar"


def manifests(system: Path) -> list[Manifest]:
    """Returns the class, the claims and the workloads. `system` is the result of `node_image.system_image`."""
    storage_class: Manifest = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": _CLASS},
        "provisioner": volumes.PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {
            volumes.REPLICATION_PARAMETER: volumes.SYNCHRONOUS,
            drbd.REPLACE_SECONDS: str(REPLACE_SECONDS),
        },
    }
    user, group = _postgres_user(system)
    postgres: Manifest = {
        "command": ["sh", "-fec", _START_POSTGRES],
        "securityContext": {"runAsUser": user, "runAsGroup": group},
    }
    server = Path(__file__).with_name("sqlite_server.py").read_text()
    sqlite: Manifest = {"command": ["python3", "-ISc", server, "/data/numbers.db", "5433"]}
    return [storage_class, *_workload(POSTGRES, postgres), *_workload(SQLITE, sqlite)]


def _workload(database: Database, container: Manifest) -> list[Manifest]:
    name = database.name
    claim = {
        "storageClassName": _CLASS,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": f"{database.volume_mib}Mi"}},
    }
    pod = {
        "hostNetwork": True,
        # The client's connection would keep PostgreSQL from stopping for the whole grace period.
        "terminationGracePeriodSeconds": 10,
        "containers": [{"name": name, "volumeMounts": [{"name": "data", "mountPath": "/data"}], **container}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
    }
    spec = {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
    }
    return [
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": claim},
        {"apiVersion": "apps/v1", "kind": database.kind, "metadata": {"name": name}, "spec": spec},
    ]
