"""examples/postgres.yaml loses no acknowledged row. Its image is Debian's PostgreSQL in the public one's shape."""

import re
import shlex
from pathlib import Path

import pytest

from orchestra.objects.kinds import POD
from tests.conformance.place import is_ready, pod, shell
from tests.images import busybox, layer, postgres_programs, registry
from tests.needs import needs_pod_network
from tests.waiting import until_read

pytestmark = [pytest.mark.asyncio(loop_scope="session"), needs_pod_network]

EXAMPLE = Path(__file__).parents[2] / "examples" / "postgres.yaml"
ENTRY_POINT = """#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA" && chown postgres "$PGDATA" && chmod 700 "$PGDATA"
    exec /usr/bin/setpriv --reuid=999 --regid=999 --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    initdb --no-sync --pwfile=/tmp/password
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
fi
exec "$@" -c listen_addresses='*'
"""
# Prints the number of each row that the database has acknowledged.
WRITER = """n=0
while sleep 0.1; do
    n=$(expr $n + 1)
    psql -qh postgres-0.postgres -U postgres -c "insert into rows values ($n)" 2>/dev/null && echo "row $n."
done
"""


def postgres_image():
    programs, path = postgres_programs()
    config = {"Entrypoint": ["/docker-entrypoint.sh"], "Cmd": ["postgres"], "StopSignal": "SIGINT"}
    return [busybox(), programs, layer({"/docker-entrypoint.sh": ENTRY_POINT})], config | {"Env": [path]}


@pytest.fixture(scope="module")
def agent_flags(tmp_path_factory):
    layers, config = postgres_image()
    with registry(tmp_path_factory.mktemp("registry")) as images:
        for tag in ("17.5", "17.6"):
            images.push(f"library/postgres:{tag}", [*layers, layer({"/version": tag})], config)
        yield [f"--registries={images.mirrors}"]


async def sql(place, statement):
    return await place.type(f"exec postgres-0 -- psql -U postgres -Atc '{statement}'")


async def acknowledged(place):
    """Waits for a row whose insert starts after this call. Returns all rows up to it."""
    before = len((await place.log("writer")).splitlines())
    said = bytearray()

    def rows() -> list[str]:
        return re.findall(r"row (\d+)\.", said.decode())

    def has_a_later_row(piece: bytes) -> bool:
        said.extend(piece)
        return len(rows()) > before + 2

    await until_read(place.client.logs(place.namespace, "writer", follow=True), has_a_later_row)
    return set(rows())


async def database_is(place, holds):
    def there(pods):
        return any(is_ready(each) and holds(each) for each in pods)

    return (await place.until_all(POD, there, labels="app=postgres"))[0]


@pytest.mark.beyond
@pytest.mark.exhaustive
async def test_postgres_keeps_every_acknowledged_row(place, cluster):
    """CI moves and restores volumes with a simpler program, in test_volume_copies.py."""
    await place.type("create secret generic postgres --from-literal=password=sesame")
    await place.type(f"apply -f {shlex.quote(str(EXAMPLE))}")
    first = await database_is(place, lambda _: True)
    home = first.spec.nodeName
    (other,) = set(cluster.agents) - {home}
    await sql(place, "create table rows (n int primary key)")
    env = [{"name": "PGPASSWORD", "value": "sesame"}, {"name": "PGCONNECT_TIMEOUT", "value": "2"}]
    await place.create(pod("writer", shell(WRITER, image="postgres:17.5", env=env), nodeName=other))
    await place.log_until("writer", "row")

    cluster.kill_machine(cluster.agents[home])
    await cluster.restart(cluster.agents[home])
    assert await acknowledged(place) <= set((await sql(place, "table rows")).split())
    assert "automatic recovery" in await place.log("postgres-0")

    await place.type("set image statefulset/postgres postgres=postgres:17.6")
    await place.type("rollout status statefulset/postgres --timeout=120s")
    assert await place.type("exec postgres-0 -- cat /version") == "17.6"
    await acknowledged(place)

    await place.type(f"volume move data-postgres-0 --to {other}")
    await database_is(place, lambda found: found.spec.nodeName == other)
    rows = await acknowledged(place)
    assert rows <= set((await sql(place, "table rows")).split())

    await place.type("create job dump --from=cronjob/postgres-dump")
    await place.type("wait --for=condition=complete job/dump --timeout=120s")
    assert ".sql" in await place.type("logs job/dump")
    reader = shell("cat /dumps/*.sql", volumeMounts=[{"name": "dumps", "mountPath": "/dumps"}])
    volumes = [{"name": "dumps", "persistentVolumeClaim": {"claimName": "postgres-dumps"}}]
    dump = await place.output(pod("reader", reader, volumes=volumes, restartPolicy="Never"))
    assert rows <= set(dump.splitlines())
