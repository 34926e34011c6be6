"""The copy of a project's files that backups get."""

from pathlib import Path

import pytest

from orchestra.features.compose.commands.control.saved_files import local_path
from orchestra.features.compose.conversion.plans import plan_down
from orchestra.features.compose.project_files import (
    FilesOrigin,
    confirmed_origin,
    files_in,
    is_harmless_place,
    namespace_record,
    origin_of,
    projects_without_files,
    store_files,
)
from orchestra.pb import core
from tests.unit.features.compose.conversion.converting import HOME, run, service

TEXT = """services:
  app: {image: app, env_file: conf/app.env, secrets: [key], environment: {A: $A}}
  tool: {image: app, profiles: [tools], env_file: [tool.env, gone.env]}
secrets: {key: {file: /srv/key}}
"""
FILES = {
    "compose.yaml": TEXT.encode(),
    ".env": b"A=made-up\nUNUSED=also-made-up",
    "conf/app.env": b"B=1",
    "tool.env": (b"C=1", 0o600),
    "/srv/key": b"k",
}


def test_all_files_are_in_one_secret_and_in_nothing_else():
    result = run(TEXT, files=FILES, local_nodes=["n1"], keeps_files=True)
    secret = result.all("Secret")["shop-compose-files"]
    assert {each.path: (each.content, each.mode) for each in files_in(secret)} == {
        name: each if isinstance(each, tuple) else (each, 0o644) for name, each in FILES.items()
    }
    assert origin_of(secret) == FilesOrigin(f"{HOME}/shop", "n1", is_node=True)
    assert [each for each in result.stored if b"also-made-up" in each.SerializeToString()] == [
        each for each in result.stored if each.metadata.name == secret.metadata.name
    ]


def test_a_project_of_an_earlier_release_is_known_to_lack_its_files():
    for keeps_files, expected in ((False, ["shop"]), (True, [])):
        result = run(TEXT, files=FILES, keeps_files=keeps_files)
        pod = core.Pod(metadata={"namespace": "shop", "labels": result.template("app").metadata.labels})
        assert projects_without_files([pod], result.all("Secret").values()) == expected


def test_a_file_that_does_not_fit_is_named():
    result = run(TEXT, files=FILES | {"tool.env": bytes(1 << 20)}, keeps_files=True)
    assert "backups do not save tool.env" in result.notes("warning")


@pytest.mark.parametrize(
    ("mounts", "after_down", "after_deleting_volumes"),
    [("", False, False), ("db:/d", True, False), ("db:/d, ./data:/e", True, True)],
)
def test_the_files_stay_as_long_as_the_data(mounts, after_down, after_deleting_volumes):
    result = run(service(f"volumes: [{mounts}]", "volumes: {db: {}}"), local_nodes=["n1"], keeps_files=True)
    for volumes, stays in ((False, after_down), (True, after_deleting_volumes)):
        plan = plan_down("shop", "shop", result.stored, volumes=volumes, project=result.project)
        assert (
            all(each.metadata.name != "shop-compose-files" for stage in plan.stages for each in stage)
            == stays
        )


def test_an_origin_counts_only_if_the_namespace_confirms_it_for_that_secret():
    def secret(name, origin):
        made = core.Secret(metadata={"name": name})
        store_files(made, [], origin)
        return made

    shop = FilesOrigin("/srv/shop", "n1", is_node=True)
    recorded = shop._replace(mount_point="/srv")
    namespace = core.Namespace(metadata={"annotations": namespace_record(secret("shop", shop), recorded)})
    assert confirmed_origin(secret("shop", shop), namespace) == recorded
    assert confirmed_origin(secret("shop", shop), core.Namespace()) is None
    for planted in (
        secret("other", shop),
        secret("shop", shop._replace(folder="/srv/a")),
        secret("shop", None),
    ):
        assert confirmed_origin(planted, namespace) is None


def test_files_are_written_only_where_they_do_no_harm():
    harmless = ["/home/ann/shop/.env", "/srv/shop/.env.local", "/opt/stacks/a/compose.yaml"]
    others = ["/etc/cron.d/a", "/root/.ssh/authorized_keys", "/home/ann/.profile", "/run/a", "C:/shop/.env"]
    assert [each for each in (*harmless, *others) if is_harmless_place(each)] == harmless
    names = ("conf/.env", "../a", "/etc/a", "C:/a", "a/../../b", "..")
    assert [str(local_path(Path("new"), each)) for each in names] == [
        *("new/conf/.env", "new/outside/a", "new/outside/etc/a", "new/outside/C:/a", "new/outside/a/b"),
        "new/outside",
    ]
