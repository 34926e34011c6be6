"""What an update and `down` delete of a Compose project."""

from collections.abc import Iterable
from typing import Any

import pytest

from orchestra.features.compose.conversion.plans import plan_down, plan_update
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.pb import batch, core
from tests.unit.features.compose.conversion.converting import Converted, run, service

DATABASE = "services:\n  db: {image: 'pg:1', restart: always, volumes: ['data:/data']}\nvolumes: {data: }"


def _names(objects: Iterable[ApiObject]) -> list[str]:
    """Returns `Kind/name` for each object, without a hash."""
    return sorted(
        f"{kind_of(obj).kind}/{obj.metadata.name[:-11] if kind_of(obj).kind == 'Secret' else obj.metadata.name}"
        for obj in objects
    )


def _update(old: Converted, text: str, **options: Any) -> Any:
    return plan_update(run(text, after=old).conversion, old.stored, **options)


@pytest.mark.parametrize(
    ("change", "before"),
    [
        (("pg:1", "pg:1"), []),
        (("pg:1", "pg:2"), []),
        (("always", "'no'"), ["StatefulSet/db"]),
        ((", volumes: ['data:/data']", ""), ["StatefulSet/db"]),
        (("'data:/data']}", "/other]}\n  new: {image: b, volumes: ['data:/data']}"), ["StatefulSet/db"]),
        (
            ("  db: {", "  vpn: {image: a}\n  db: {network_mode: 'service:vpn', "),
            ["Service/db", "StatefulSet/db"],
        ),
    ],
)
def test_an_update_stops_what_it_cannot_change_and_deletes_no_data(
    change: tuple[str, str], before: list[str]
) -> None:
    plan = _update(run(DATABASE), DATABASE.replace(*change))
    assert (_names(plan.delete_before), plan.delete_after, plan.orphans, plan.conflicts) == (
        before,
        [],
        [],
        [],
    )


def test_a_renamed_service_does_not_start_beside_its_orphan() -> None:
    old = run(DATABASE)
    renamed = DATABASE.replace("  db:", "  postgres:")
    plan = _update(old, renamed)
    assert (plan.orphans, plan.delete_before) == (["db"], [])
    assert "writes to the claim data, which postgres would open too" in plan.conflicts[0]
    plan = _update(old, renamed, remove_orphans=True)
    assert (_names(plan.delete_before), plan.conflicts) == (["Service/db", "StatefulSet/db"], [])
    assert not _update(old, renamed.replace("pg:1", "backup").replace(":/data", ":/source")).conflicts


def test_a_workload_whose_selector_changes_is_deleted_first() -> None:
    old = run(DATABASE.replace("  db:", "  my_db:"))
    assert _names(_update(old, DATABASE.replace("  db:", "  my-db:")).delete_before) == ["StatefulSet/my-db"]


def test_a_service_of_an_inactive_profile_is_no_orphan() -> None:
    old = run(service("", "  tool: {image: a, environment: {TOKEN: a}}"))
    plan = _update(old, service("", "  tool: {image: a, profiles: [tools]}"), remove_orphans=True)
    assert (plan.orphans, plan.delete_before, plan.delete_after) == ([], [], [])


def test_a_superseded_secret_is_deleted_once_nothing_uses_it() -> None:
    text = service("restart: always, environment: {TOKEN: %s}")
    old = run(text % "a")
    new = run(text % "b", after=old)
    assert plan_update(new.conversion, old.stored).delete_after == []
    [secret] = old.all("Secret").values()
    assert plan_update(new.conversion, [*new.stored, secret]).delete_after == [secret]


@pytest.mark.parametrize(
    ("keys", "deleted"), [("", []), ("command: a", ["Job/app"]), ("scale: 2", ["Job/app"])]
)
def test_a_changed_job_is_replaced_and_its_dependents_are_not(keys: str, deleted: list[str]) -> None:
    dependent = "  web: {image: a, depends_on: [app]}"
    old = run(service("", dependent))
    new = run(service(keys, dependent), after=old)
    assert _names(plan_update(new.conversion, old.stored).delete_before) == deleted
    assert new.workload("web") == old.workload("web")


def test_an_update_of_one_service_leaves_the_others_alone() -> None:
    text = "services: {a: {image: %s}, b: {image: %s}}"
    old = run(text % ("x", "x"))
    new = run(text % ("y", "y"), after=old).conversion
    assert _names(new.objects_for(["a"])) == ["Job/a", "Service/a"]
    assert _names(plan_update(new, old.stored, services=["a"]).delete_before) == ["Job/a"]


@pytest.mark.parametrize(
    ("condition", "rerun", "deleted"),
    [("", True, 0), ("Complete", False, 0), ("Complete", True, 1), ("Failed", False, 1)],
)
def test_a_finished_job_runs_again(condition: str, rerun: bool, deleted: int) -> None:
    old = run(service(""))
    [job] = [obj for obj in old.stored if isinstance(obj, batch.Job)]
    job.status.conditions.add(type=condition, status="True")
    assert len(_update(old, service(""), rerun_completed=rerun).delete_before) == deleted


PROJECT = """
services:
  web: {image: a, restart: always, depends_on: [db], volumes: ["./uploads:/u", /cache], environment: {TOKEN: a}}
  db: {image: b, restart: always, volumes: ["data:/data", "files:/files"]}
volumes: {data: , files: {name: files, external: %s}}
"""


def test_down_stops_dependents_first_and_keeps_the_data() -> None:
    plan = plan_down("shop", "shop", run(PROJECT % "false").stored)
    assert list(map(_names, plan.stages)) == [
        ["StatefulSet/web"],
        ["StatefulSet/db"],
        ["Secret/web-env", "Service/db", "Service/web"],
    ]
    assert sorted(each.metadata.name for each in plan.kept_claims) == [
        "data",
        "files",
        "uploads",
        "web-cache",
    ]


@pytest.mark.parametrize(
    ("services", "kept"), [([], ["files", "uploads"]), (["web"], ["data", "files", "uploads"])]
)
def test_down_with_volumes_keeps_bind_mounts_and_external_volumes(
    services: list[str], kept: list[str]
) -> None:
    stored = run(PROJECT % "true", after=run(PROJECT % "false")).stored
    plan = plan_down("shop", "shop", stored, services=services, volumes=True)
    assert sorted(each.metadata.name for each in plan.kept_claims) == kept
    assert "ConfigMap/shop-data-locations" not in _names(plan.stages[-1])
    assert not plan_down("blog", "shop", stored, volumes=True).stages


@pytest.mark.parametrize(
    ("key", "definition", "kept"),
    [
        ("data", "{}", []),
        ("renamed", "{name: shop_data}", []),
        ("data", "{external: true}", ["data"]),
        ("data", "{external: true, name: shop_data}", ["data"]),
        ("newer", "{}", ["data"]),
    ],
)
def test_down_with_volumes_deletes_only_those_that_the_files_declare(
    key: str, definition: str, kept: list[str]
) -> None:
    text = service("volumes: ['%s:/a', 'bb:/b', /c]", "volumes: {%s: %s, bb: {name: my_b}}")
    old = run(text % ("data", "data", "{}"))
    edited = run(text % (key, key, definition), after=old).project
    plan = plan_down("shop", "shop", old.stored, volumes=True, project=edited)
    assert [each.metadata.name for each in plan.kept_claims] == kept


@pytest.mark.parametrize(
    ("manager", "deleted"), [("kubectl-expose", []), ("orchestra-expose", []), ("kubectl", ["Service/extra"])]
)
def test_a_service_of_expose_stays_although_it_has_the_labels_of_the_project(manager, deleted) -> None:
    old = run(DATABASE)
    (own,) = (obj for obj in old.stored if isinstance(obj, core.Service))
    extra = core.Service(metadata={"name": "extra", "namespace": own.metadata.namespace})
    extra.metadata.labels.update(own.metadata.labels)
    extra.metadata.managedFields.add(manager=manager)
    plan = plan_update(run(DATABASE, after=old).conversion, [*old.stored, extra])
    assert _names([*plan.delete_before, *plan.delete_after]) == deleted


def test_down_leaves_spared_services_with_their_volumes() -> None:
    text = "services: {a: {image: a, volumes: [/a]}, b: {image: b, volumes: [/b]}}"
    plan = plan_down("shop", "shop", run(text).stored, volumes=True, spared=["b"])
    assert {obj.metadata.name for stage in plan.stages for obj in stage} == {"a", "a-a"}
    assert [claim.metadata.name for claim in plan.kept_claims] == ["b-b"]


def test_down_keeps_an_nfs_volume_that_backups_save() -> None:
    text = service(
        "volumes: ['nas:/a']", "volumes: {nas: {driver_opts: {type: nfs, o: addr=nas, device: ':/export'}}}"
    )
    storage = {"PersistentVolume", "PersistentVolumeClaim"}

    def left(text: str, *, volumes: bool) -> set[str]:
        result = run(text, keeps_files=True)
        plan = plan_down("shop", "shop", result.stored, volumes=volumes, project=result.project)
        deleted = [obj for stage in plan.stages for obj in stage]
        return {kind_of(obj).kind for obj in result.stored if obj not in deleted} - {"Namespace"}

    assert left(text, volumes=False) == {*storage, "Secret"}
    assert not left(text, volumes=True)
    assert not storage & left(text.replace("nas:/a", "nas:/a:ro"), volumes=False)
    replaced = _update(run(text), text.replace("addr=nas", "addr=other")).delete_after
    assert [kind_of(obj).kind for obj in replaced] == ["PersistentVolumeClaim"]
