"""Compose projects on clusters of their own: one of several machines, and local ones that are restarted."""

import contextlib
import json

import pytest

from scripts.harness.network import CENTRE
from tests.images import registry
from tests.integration.clusters import PATIENT
from tests.integration.features.compose.images import publish
from tests.integration.features.compose.samples import FAILURES, copy_project, get
from tests.integration.local_user import User
from tests.integration.netns_cluster import until
from tests.integration.network.lan import Lan
from tests.needs import needs, needs_pod_network
from tests.waiting import until_blocking

pytestmark = [needs_pod_network]

NOTES = "/cgi-bin/notes"


@pytest.fixture(autouse=True)
def _no_builder(monkeypatch):
    """Keeps a failed pull from asking a Docker daemon of the machine for the image."""
    monkeypatch.setenv("ORCHESTRA_BUILDER", "none")


def until_page(host, port, path, text):
    until_blocking(lambda: get(port, path, host, seconds=2), lambda found: found == text, retry_on=FAILURES)


@pytest.fixture
def lan(tmp_path):
    """The nodes `a` and `b`, each with a registry on its loopback, and the machine `m`, which is no node."""
    with Lan(tmp_path, ("m", "a", "b")) as machines, contextlib.ExitStack() as registries:
        machines.start_master(PATIENT)
        for node in ("a", "b"):
            folder = tmp_path / f"registry-{node}"
            folder.mkdir()
            with machines.on(node):
                images = registries.enter_context(registry(folder))
                for image in ("nginx:alpine", "example/whoami", "redis:7"):
                    publish(images, image)
            machines.start_agent(node, f"--registries={images.mirrors}")
        machines.wait_for_nodes(2)
        yield machines


@needs("nginx", "redis-server")
def test_a_project_runs_on_two_nodes_from_a_machine_that_is_no_node(lan, tmp_path, capsys):
    folder = copy_project("remote", tmp_path / "remote")
    addresses = [lan.network.address(node) for node in ("a", "b")]

    def compose(line):
        return lan.orchestra("m", "compose", f"--file={folder}/compose.yaml", *line.split()).strip()

    def until_every_node_answers(path, text):
        with lan.on(CENTRE):
            for address in addresses:
                until_page(address, 8011, path, text)

    (folder / "data/sub").mkdir(parents=True)
    (folder / "data/sub/rows").write_text("from the laptop")
    (folder / "data/link").symlink_to("sub/rows")
    (folder / "key").write_text("old")
    said = compose("up -d")
    notes = capsys.readouterr().err
    assert f"http://{addresses[0]}:8011" in said
    assert "./conf.d is copied into the cluster" in notes
    assert "./data" in notes
    until_every_node_answers("/", "first")
    until_every_node_answers("/api", "api")
    assert until(lambda: compose("exec redis redis-cli set visits 7")) == "OK"
    assert compose("exec redis cat /data/link") == "from the laptop"
    (folder / "data/sub/rows").write_text("copied only once")
    (folder / "key").write_text("renewed")
    compose("restart redis")
    assert compose("exec redis cat /run/secrets/key") == "renewed"

    (folder / "conf.d/site.conf").write_text("server { return 200 second; }")
    compose("up -d")
    until_every_node_answers("/", "second")

    compose("down -v")
    compose("up -d")
    # The claim stands for a bind mount, whose files `down -v` never deletes.
    until(lambda: compose("exec redis redis-cli get visits"), lambda visits: visits == "7")
    assert compose("exec redis cat /data/link") == "from the laptop"
    until_every_node_answers("/", "second")


@needs("nginx")
def test_services_without_restart_come_back_in_order_with_their_addresses(tmp_path):
    user = User(copy_project("slow_start", tmp_path), "root")
    with registry(tmp_path) as images:
        for image in ("example/whoami", "nginx:alpine"):
            publish(images, image)
        try:
            user.type(f"up -d -f compose.yaml --registries={images.mirrors} {PATIENT}")
            until_page("127.0.0.1", 8014, "/", "db")
            user.type("down")
            user.type("up -d")
            until_page("127.0.0.1", 8014, "/", "db")
            rows = [json.loads(line) for line in user.type("compose ps -a --format json").splitlines()]
            assert [(row["Service"], row["State"]) for row in rows] == [
                (service, "running") for service in ("app", "db", "proxy")
            ]
            # The node resumes `app` at once. If `db` is quick enough, it stays, with the log of its first run.
            # Otherwise it fails, and a new pod waits for `db`.
            count = "jsonpath={.items[0].status.containerStatuses[0].restartCount}"
            runs = 1 + int(user.type(f"get pods -A -l job-name=app -o {count}"))
            assert runs in (1, 2)
            assert user.type("compose logs --no-log-prefix app") == "connected\n" * runs
        finally:
            user.type("down --delete-data")


@needs("newuidmap", "slirp4netns")
def test_an_ordinary_user_finds_the_rows_of_postgresql_after_down(tmp_path):
    user = User(copy_project("notes", tmp_path), "nobody")
    with registry(tmp_path) as images:
        for image in ("example/notes", "postgres:17.5"):
            publish(images, image)
        try:
            said = user.type(f"up -d -f compose.yaml --registries={images.mirrors} {PATIENT}")

            assert "web answers at  http://localhost:8001" in said
            until_page("127.0.0.1", 8001, NOTES, "")
            get(8001, f"{NOTES}?13")
            user.type("down")
            with pytest.raises(ConnectionRefusedError):
                get(8001)

            user.type("up -d -f compose.yaml")
            until_page("127.0.0.1", 8001, NOTES, "13")
            log = user.type("compose logs db")
            assert "database system was shut down at" in log
            assert "not properly shut down" not in log
            assert "two-servers" not in user.type("compose exec -T db ls /var/lib/postgresql/data")
        finally:
            user.type("down --delete-data")
    assert not user.data_dir.exists()
