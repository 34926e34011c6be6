"""The volumes, bind mounts, secrets and configs of a converted Compose project, also over several updates."""

import pytest

from orchestra.features.compose.conversion.target import ImageFacts
from orchestra.objects import volumes
from orchestra.pb import core, meta, storage
from tests.unit.features.compose.conversion.converting import HOME, NODES, node, run, service

BINDS = service(
    "restart: always, volumes: ['./nginx.conf:/etc/nginx.conf', './site:/site:ro', './data:/data', "
    "'./data/db:/db', '~/photos:/photos', '/mnt/disk:/disk', '/etc/localtime:/etc/localtime:ro']"
)
FILES = {"nginx.conf": b"a", "site/css/a b.css": b"b", "site/run.sh": (b"\xff", 0o755), "data/.gitkeep": b""}


def test_on_a_node_bind_mounts_are_its_own_folders() -> None:
    result = run(BINDS, files=FILES, local_nodes=["n2", "n3"])
    assert result.mounts("app")["/db"] == f"host {HOME}/shop/data/db"
    assert all(each.startswith("host ") for each in result.mounts("app").values())
    assert result.nodes("app") == ["n2", "n3"]


def test_from_another_machine_configuration_is_copied_and_data_gets_claims() -> None:
    result = run(BINDS, files=FILES)
    assert result.mounts("app") == {
        "/etc/nginx.conf": "configMap",
        "/site": "configMap",
        "/data": "claim data",
        "/db": "claim data/db",
        "/photos": "claim photos",
        "/disk": "host /mnt/disk",
        "/etc/localtime": "host /etc/localtime",
    }
    [site] = [
        each.volumeSource.configMap for each in result.template("app").spec.volumes if each.name == "site"
    ]
    assert [(each.path, each.mode) for each in site.items] == [("css/a b.css", 0o644), ("run.sh", 0o755)]
    assert result.nodes("app") == ["n1"]
    assert not result.notes("warning")
    assert len(result.notes("info").splitlines()) == 6


def test_only_a_changed_file_changes_the_pod() -> None:
    first = run(BINDS, files=FILES)
    assert run(BINDS, files=FILES, after=first).conversion.objects == first.conversion.objects[1:]
    assert run(BINDS, files=FILES | {"site/run.sh": b"c"}, after=first).template("app") != first.template(
        "app"
    )


def test_a_time_zone_pins_nothing() -> None:
    result = run(service("volumes: ['/etc/localtime:/etc/localtime:ro']"), local_nodes=["n1"])
    assert (len(result.nodes("app")), result.all("ConfigMap")) == (3, {})


@pytest.mark.parametrize("source", ["/etc/ssl/certs/shop.pem", "/dev/shm/cache"])
def test_a_users_own_file_in_a_system_folder_pins_its_service(source: str) -> None:
    assert run(service(f"volumes: ['{source}:/a']"), local_nodes=["n2"]).nodes("app") == ["n2"]


@pytest.mark.parametrize("name", ["app", "renamed"])
def test_data_stays_on_its_node_when_a_laptop_applies_after_down(name: str) -> None:
    first = run(BINDS, files=FILES, local_nodes=["n2"])
    kept = list(first.all("ConfigMap").values())
    second = run(BINDS.replace("  app:", f"  {name}:"), files=FILES, after=kept, directory=f"{HOME}/src")
    assert second.mounts(name) == first.mounts("app") | {"/site": "configMap"}
    assert second.nodes(name) == ["n2"]
    assert "nginx.conf on the node n2, so the files here are not used" in second.notes("warning")


def test_data_stays_in_its_claim_when_a_node_applies_next() -> None:
    second = run(BINDS, files=FILES, after=run(BINDS, files=FILES), local_nodes=["n1"])
    assert second.mounts("app")["/db"] == "claim data/db"
    assert "./data is in the claim data, and not on this machine" in second.notes("info")


def test_a_source_that_differs_between_machines_is_not_switched_silently() -> None:
    text = service("volumes: ['~/a:/a', '$HOME/b:/b']")
    first = run(text, local_nodes=["n2"])
    second = run(text.replace("$HOME", "/Users/ann"), after=first, directory="/opt/deep/shop")
    assert second.mounts("app")["/a"] == f"host {HOME}/a"
    assert f"was {HOME}/b on the node n2, and nothing is moved from there" in second.notes("warning")


def test_a_claim_keeps_its_folder_when_the_parent_is_mounted_later() -> None:
    first = run(service("volumes: ['./data/db:/db']"))
    second = run(service("volumes: ['./data:/data', './data/db:/db']"), after=first)
    assert second.mounts("app") == {"/data": "claim data", "/db": "claim data-db"}


def test_a_pinned_service_stays_when_the_cluster_grows_and_moves_only_on_request() -> None:
    text = service("volumes: ['/mnt/disk:/disk']")
    first = run(text, nodes=[node("n2")])
    assert run(text, after=first, local_nodes=["n1"]).template("app") == first.template("app")
    assert "was on the node n2, which is not in the cluster" in run(
        text, after=first, nodes=NODES[:1], may_fail=True
    ).notes("error")
    moved = run(
        service("volumes: ['/mnt/disk:/disk'], x-orchestra: {node: n3}"), after=first, local_nodes=["n2"]
    )
    assert "nothing is moved from there to n3" in moved.notes("warning")
    assert run(text, after=moved).nodes("app") == ["n3"]


def test_a_missing_file_does_not_become_a_folder_silently() -> None:
    text = service("volumes: ['./app.conf:/app.conf', './data:/data', '/etc/timezone:/etc/timezone:ro']")
    result = run(text, local_nodes=["n1"])
    [warning] = result.notes("warning").splitlines()
    assert "app.conf does not exist, so it is created as a folder" in warning
    assert "/etc/timezone" not in result.mounts("app")
    assert "/etc/timezone" in run(text, local_nodes=["n1"], files={"/etc/timezone": b"UTC"}).mounts("app")


@pytest.mark.parametrize(
    ("mount", "files", "level", "message"),
    [
        ("./db:/var/lib/db", {"db/a": b"a"}, "info", "./db is copied into the claim db"),
        ("./site:/site:ro", {"site/a": bytes(1 << 20)}, "warning", "./site is larger than 960 KiB"),
        ("./site:/site:ro", {f"site/{n}": b"" for n in range(300)}, "warning", "has more than 256 files"),
        ("./acme.json:/acme.json", {"acme.json": b""}, "error", "would be a read-only copy"),
        ("./notes:/srv/notes", {"notes/a": b"a"}, "error", "would be a read-only copy"),
        ("./conf:/etc/app", {"conf/a": b"a"}, "info", "and the copy is read-only"),
        ("./app.conf:/app.conf", {}, "error", "./app.conf does not exist"),
        ("./big:/big", {"big": bytes(1 << 20)}, "error", "./big is larger than 960 KiB"),
    ],
    ids=range(8),
)
def test_what_cannot_be_copied_is_reported(mount: str, files: dict, level: str, message: str) -> None:
    assert message in run(service(f"volumes: ['{mount}']"), files=files, may_fail=True).notes(level)


def test_a_new_claim_gets_the_files_of_its_outermost_folder() -> None:
    text = service("volumes: ['./data:/data', './data/db:/db', './logs:/logs']")
    assert run(text, files={"data/db/a": b"a"}).conversion.local_folders == {"data": "/home/ann/shop/data"}


def test_a_deployed_copy_of_a_writable_folder_stays() -> None:
    files = {"notes/a": b"a"}
    first = run(service("volumes: ['./notes:/notes:ro']"), files=files)
    second = run(service("volumes: ['./notes:/notes']"), files=files, after=first)
    assert second.mounts("app") == {"/notes": "configMap"}


def test_a_reader_gets_the_claim_that_another_service_writes() -> None:
    text = "services: {a: {image: a, volumes: ['./uploads:/u']}, b: {image: b, volumes: ['./uploads:/u:ro']}}"
    result = run(text, files={"uploads/a": b"a"})
    assert result.mounts("a") == result.mounts("b") == {"/u": "claim uploads"}


def test_private_files_are_copied_into_a_secret() -> None:
    result = run(service("user: '1000', volumes: ['./a:/a:ro']"), files={"a": (b"a", 0o600)})
    assert result.template("app").spec.volumes[0].volumeSource.secret.items[0].mode == 0o644


def test_named_volumes_keep_their_claims_whatever_is_added() -> None:
    first = run(service("volumes: ['db_data:/a']", "volumes: {db_data: }"))
    assert (
        first.all("PersistentVolumeClaim")["db-data"].metadata.annotations[volumes.UNLIMITED_SIZE] == "true"
    )
    second = run(
        service("volumes: ['db_data:/a', 'db-data:/b:nocopy']", "volumes: {db_data: , db-data: }"),
        after=first,
    )
    assert second.mounts("app")["/a"] == "claim db-data" != second.mounts("app")["/b"]
    assert second.options("app") == {"populate": ["db-data"]}
    text = service("volumes: ['new:/a']", "volumes: {new: {name: shop_db_data}}")
    assert run(text, after=first).mounts("app") == {"/a": "claim db-data"}


def test_two_volumes_never_share_a_claim() -> None:
    text = service("volumes: ['aa:/a', 'bb:/b']", "volumes: {aa: {name: x_y}, bb: {name: x-y}}")
    assert "would share the claim x-y" in run(text, may_fail=True).notes("error")


def test_a_claim_neither_shrinks_nor_changes_its_class() -> None:
    text = service("volumes: ['aa:/a']", "volumes: {aa: {x-orchestra: {size: %s, class: %s}}}")
    first = run(text % ("2Gi", "ssd"))
    second = run(text % ("1g", "hdd"), after=first)
    assert second.all("PersistentVolumeClaim") == first.all("PersistentVolumeClaim")
    assert volumes.UNLIMITED_SIZE not in second.all("PersistentVolumeClaim")["aa"].metadata.annotations
    assert "the claim aa has the class ssd" in second.notes("warning")


def test_external_volumes_and_secrets_must_exist() -> None:
    text = service(
        "volumes: ['aa:/a'], secrets: [b]", "volumes: {aa: {external: true}}\nsecrets: {b: {external: true}}"
    )
    assert len(run(text, may_fail=True).notes("error").splitlines()) == 2
    assert len(run(text, existing=None).notes("info").splitlines()) == 2
    claim = storage.PersistentVolumeClaim(metadata=meta.ObjectMeta(name="aa", namespace="shop"))
    secret = core.Secret(metadata=meta.ObjectMeta(name="b", namespace="shop"), data={"any": b"1"})
    first = run(text, after=[claim, secret])
    assert not first.all("PersistentVolumeClaim") | first.all("Secret")
    secret.metadata.uid = "salt"
    salted = run(text, after=[claim, secret]).template("app")
    assert salted != first.template("app")
    secret.data["any"] = b"2"
    assert run(text, after=[claim, secret]).template("app") != salted


def test_secrets_and_configs_are_single_files() -> None:
    result = run(
        service(
            "secrets: [a, {source: b, target: other, mode: 0400}], configs: [c]",
            "secrets: {a: {file: a.txt}, b: {environment: HOME}}\nconfigs: {c: {content: text}}",
        ),
        files={"a.txt": (b"a", 0o600)},
    )
    assert result.mounts("app") == {
        "/run/secrets/a": "secret",
        "/run/secrets/other": "secret",
        "/c": "configMap",
    }
    assert [each.volumeSource.secret.items[0].mode for each in result.template("app").spec.volumes[:2]] == [
        0o444,
        0o400,
    ]
    assert [list(each.data.values()) for each in result.all("Secret").values()] == [[b"a"], [HOME.encode()]]


@pytest.mark.parametrize(
    ("user", "file_mode", "mode"),
    [("root", 0o600, 0o400), ("postgres", 0o600, 0o444), ("root", 0o644, 0o444)],
)
def test_the_mode_of_a_secret_locks_out_no_user_that_docker_lets_in(
    user: str, file_mode: int, mode: int
) -> None:
    text = service(f"user: {user}, secrets: [{{source: a, mode: 0400}}]", "secrets: {a: {file: a.txt}}")
    result = run(text, files={"a.txt": (b"a", file_mode)})
    assert result.template("app").spec.volumes[0].volumeSource.secret.items[0].mode == mode
    assert ("mode is not applied" in result.notes("warning")) == (mode == 0o444)


def test_driver_options_give_nfs_a_folder_or_a_tmpfs() -> None:
    result = run(
        service(
            "volumes: ['aa:/a', 'bb:/b', 'cc:/c']",
            "volumes:\n  aa: {driver_opts: {type: nfs, o: 'addr=nas,soft', device: ':/export'}}\n"
            "  bb: {driver_opts: {type: none, o: bind, device: /srv}}\n"
            "  cc: {driver_opts: {type: tmpfs, device: tmpfs, o: size=1m}}",
        )
    )
    [volume] = result.all("PersistentVolume").values()
    assert (volume.spec.persistentVolumeSource.nfs.server, volume.spec.mountOptions) == ("nas", ["soft"])
    assert result.mounts("app") == {"/a": f"claim {volume.spec.claimRef.name}", "/b": "host /srv"}
    assert result.options("app")["tmpfs"] == [{"target": "/c", "size": 1 << 20, "options": ["exec"]}]


def test_the_folder_of_a_volume_is_never_created_in_place_of_a_missing_disk() -> None:
    text = service(
        "volumes: ['db:/db']", "volumes: {db: {driver_opts: {type: none, o: bind, device: /mnt/db}}}"
    )
    assert "/mnt/db does not exist" in run(text, local_nodes=["n1"], may_fail=True).notes("error")
    first = run(text)
    for result in (first, run(text, after=first), run(text, local_nodes=["n1"], files={"/mnt/db/a": b""})):
        assert result.template("app").spec.volumes[0].volumeSource.hostPath.type == "Directory"


def test_a_global_service_does_not_create_the_folder_of_a_volume_either() -> None:
    text = service(
        "volumes: ['db:/db'], deploy: {mode: global}",
        "volumes: {db: {driver_opts: {type: none, o: bind, device: /mnt/db}}}",
    )
    assert run(text).template("app").spec.volumes[0].volumeSource.hostPath.type == "Directory"


def test_the_volume_of_an_image_keeps_its_claim_while_the_image_is_unknown() -> None:
    text = service("restart: always, tmpfs: /tmp")
    facts = {"app": ImageFacts(volumes=["/var/lib/db/", "/tmp"])}
    first = run(text, images=facts)
    assert first.mounts("app") == {"/var/lib/db": "claim app-var-lib-db"}
    assert run(text, after=first).workload("app") == first.workload("app")


def test_volumes_from_shares_anonymous_volumes() -> None:
    result = run("services: {a: {image: a, volumes: [/data]}, b: {image: b, volumes_from: ['a:ro']}}")
    assert result.mounts("a") == result.mounts("b") == {"/data": "claim a-data"}
    assert result.container("b").volumeMounts[0].readOnly


SHARED = """
services:
  a: {image: a, volumes: ["one:/one"]}
  b: {image: b, volumes: ["two:/two"], x-orchestra: {node: %s}}
  c: {image: c, volumes: ["one:/one", "two:/two"]}
  d: {image: d, volumes: ["three:/three"]}
volumes: {one: , two: , three: }
"""


def test_volumes_that_services_share_are_created_on_one_node() -> None:
    first = run(SHARED % "n2")
    claims = first.all("PersistentVolumeClaim")
    selected = {name: each.metadata.annotations.get(volumes.SELECTED_NODE) for name, each in claims.items()}
    assert selected == {"one": "n2", "two": "n2", "three": None}
    assert len(first.nodes("a")) == 3

    claims["one"].spec.volumeName = "pv"
    volume = storage.PersistentVolume(metadata=meta.ObjectMeta(name="pv"))
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    volume.spec.persistentVolumeSource.local.path = "volumes/pv/data"
    volumes.set_node(volume, "n2")
    errors = run(SHARED % "n3", after=[claims["one"], volume], may_fail=True).notes("error")
    assert "`orchestra volume move one -n shop --to n3`" in errors


def test_a_project_on_windows_has_the_same_claims() -> None:
    result = run(service("volumes: ['./data/db:/db', '/mnt/disk:/disk']"), directory="C:\\Users\\ann\\shop")
    assert result.mounts("app") == {"/db": "claim data-db", "/disk": "host /mnt/disk"}
