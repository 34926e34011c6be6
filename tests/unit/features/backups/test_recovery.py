"""What a name means to `orchestra backup restore`, and which backup and series it takes."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.commands.stored_backups import parse_moment
from orchestra.features.backups.control.ledger import entries
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.recovery import catalog as series
from orchestra.features.backups.control.recovery import names
from orchestra.features.backups.control.recovery import restores as parts
from orchestra.features.backups.control.recovery.names import Mount, Subject
from orchestra.features.backups.control.recovery.paths import relative_paths
from orchestra.features.backups.control.restoring.history import SourceName, histories
from orchestra.features.backups.model.backup_choices import EXCLUDED, folder_key, set_choices
from orchestra.features.backups.model.inventory import INVENTORY_KINDS
from orchestra.objects.kinds import kind_of
from orchestra.objects.volumes.backups import BACKUP
from orchestra.objects.workloads.replica_claims import REPLICA_CLAIMS
from orchestra.pb import apps, core, networking, storage
from orchestra.pb.ledger_v1_pb2 import Copy, Ledger

DAY = 86400
DATA = SourceName("shop", "data")


def ledger(name, *volumes):
    """Each volume is its name, and the size of its copy on each day."""
    made = Ledger(series=name)
    for volume, sizes in volumes:
        source = made.sources.add(namespace="shop", claim="data", volume=volume)
        for day, size in sizes.items():
            entries.add_copy(source, Copy(taken=day * DAY, size=size, volume=volume, snapshot="0"))
    return made


def chosen_day(*ledgers, today=10, at=0, born=0):
    version = histories(ledgers, today * DAY, born * DAY)[DATA].choose(at * DAY)
    return version and version.backup.taken // DAY


def test_the_last_good_backup_is_never_an_emptied_one():
    own = ledger("own", ("a", {1: 100, 2: 110, 3: 0, 4: 5}))
    assert [chosen_day(own, at=at) for at in (0, 1, 3, 9)] == [2, 1, 3, 4]
    own.sources[0].copies[1].flaw = "may be inconsistent"
    assert chosen_day(own) == 1


def test_a_rebuilt_clusters_fresh_volume_yields_to_the_old_series_for_a_month():
    old = ledger("old", ("a", {1: 100, 2: 100}))
    fresh = ledger("own", ("b", {3: 10, 4: 12}))
    assert chosen_day(fresh, old) == 2
    assert chosen_day(fresh, old, today=40) == 4
    assert chosen_day(ledger("own", ("b", {93: 10})), old, today=95, born=92) == 2
    assert chosen_day(ledger("own", ("b", {3: 10, 4: 100, 5: 60})), old) == 5


def test_a_fresh_database_that_is_as_large_as_the_old_one_still_leads_to_that():
    history = histories([ledger("old", ("a", {1: 100})), ledger("own", ("b", {2: 100}))], 3 * DAY)[DATA]
    assert history.before_recreation(history.choose()).saved.volume == "a"


def test_a_retained_volume_counts_only_until_its_claim_got_another():
    both = ledger("own", ("retained", {1: 100, 2: 100, 3: 100}), ("new", {2: 0, 3: 0}))
    assert chosen_day(both) == 1
    assert histories([both], 4 * DAY)[DATA].choose(3 * DAY).saved.volume == "new"


@pytest.mark.parametrize(
    ("unclaimed", "other", "days"),
    [
        # The other volume has had the claim for two backups, and was deleted or retained.
        ({2, 3}, {2: False, 3: False}, "aBBaa"),
        ({2, 3}, {2: False, 3: False, 4: True, 5: True}, "aBBaa"),
        # It came and went between two backups.
        (set(), {2: True, 3: True, 4: True, 5: True}, "aaaaa"),
    ],
)
def test_a_retained_volume_counts_again_once_its_claim_has_it_back(unclaimed, other, days):
    both = ledger("own", ("a", dict.fromkeys(range(1, 6), 100)), ("B", dict.fromkeys(other, 100)))
    for copy in both.sources[0].copies:
        copy.is_unclaimed = copy.taken // DAY in unclaimed
    for copy in both.sources[1].copies:
        copy.is_unclaimed = other[copy.taken // DAY]
    history = histories([both], 6 * DAY)[DATA]
    assert "".join(each.saved.volume for each in history.versions) == days
    assert chosen_day(both) == 5


def test_a_series_of_a_cluster_that_has_run_beside_this_one_is_no_predecessor():
    def days(name, *numbers):
        return [Backup(day * DAY, name) for day in numbers]

    own = series.Identity("own", born=5 * DAY)
    other = series.Identity("other", born=0)
    assert series.is_predecessor(days("a", 1, 4), other, own)
    assert not series.is_predecessor(days("a", 1, 6), other, own)
    assert series.is_predecessor(days("a", 6, 7), own, own)
    assert series.has_ended_before(days("a", 6, 7), [days("b", 8, 9)])
    assert not series.has_ended_before(days("drill", 6, 9), [days("b", 8, 10)])


def workload(name, namespace, *claims, labels=None):
    made = apps.Deployment(metadata={"name": name, "namespace": namespace, "uid": name})
    made.spec.template.metadata.labels.update(labels or {"app": name})
    container = made.spec.template.spec.containers.add(name=name)
    for claim in claims:
        volume = made.spec.template.spec.volumes.add(name=claim)
        volume.volumeSource.persistentVolumeClaim.claimName = claim
        container.volumeMounts.add(name=claim, mountPath=f"/srv/{claim}")
    return made


def meaning(text, *objects, namespace=""):
    by_kind = {kind.resource: [each for each in objects if kind_of(each) is kind] for kind in INVENTORY_KINDS}
    subjects = names.subjects_of(by_kind)
    titles = {source: source.claim for each in subjects.values() for source in each.sources}
    subjects |= {Subject("volume", *each): names.volume_contents(each, each.claim) for each in titles}
    subject = names.only_one(names.matching(subjects, text, namespace), text, titles)
    return str(subject), sorted(each.claim for each in subjects[subject].sources)


def test_a_restore_without_names_takes_no_old_backup_of_an_excluded_folder():
    app = workload("app", "photos", "deleted")
    app.spec.template.spec.nodeName = "n1"
    for name in ("data", "cache"):
        app.spec.template.spec.volumes.add(name=name).volumeSource.hostPath.path = f"/srv/{name}"
        app.spec.template.spec.containers[0].volumeMounts.add(name=name, mountPath=f"/{name}")
    namespace = core.Namespace(metadata={"name": "photos"})
    set_choices(namespace, {folder_key("", "/srv/cache"): EXCLUDED})
    objects = {
        kind.resource: [it for it in (app, namespace) if kind_of(it) is kind] for kind in INVENTORY_KINDS
    }
    subjects = names.subjects_of(objects)
    titles = {each.name: it.aliases[0] for each, it in subjects.items() if each.kind == names.VOLUME}
    assert sorted(titles.values()) == ["/srv/cache", "/srv/data"]
    assert {titles.get(it.claim, it.claim) for it in names.sources_in_use(subjects)} == {
        "/srv/data",
        "deleted",
    }


def test_a_name_is_ambiguous_only_if_its_meanings_have_different_data():
    project = {"orchestra.dev/compose-project": "photos"}
    web = workload("photos", "photos", labels=project)
    db = workload("my-db", "photos", "rows", labels=project | {"orchestra.dev/compose-service": "My_DB"})
    assert meaning("photos", web, db) == ("namespace/photos", ["rows"])
    assert (
        meaning("My_DB", web, db) == meaning("service/My_DB", db) == ("deployment/my-db -n photos", ["rows"])
    )

    web = workload("photos", "photos", "albums", labels=project)
    with pytest.raises(OrchestraError, match=r"deployment/photos -n photos +\(albums\)\n.*\(albums, rows\)"):
        meaning("photos", web, db)
    assert meaning("project/photos", web, db)[1] == ["albums", "rows"]
    twin = workload("wiki", "wiki", "rows")
    with pytest.raises(OrchestraError, match="volume/rows -n wiki"):
        meaning("rows", db, twin)
    assert meaning("pvc/rows", db, twin, namespace="wiki") == ("volume/rows -n wiki", ["rows"])


def test_a_source_is_named_alone_only_by_its_own_name():
    rows = SourceName("shop", "rows")
    contents = names.volume_contents(rows, "rows")
    assert names.named_alone({Subject("deployment", "shop", "web"): contents}) == set()
    assert names.named_alone({Subject(names.VOLUME, *rows): contents}) == {rows}


def test_an_application_is_restored_without_its_volume_that_backups_leave_out():
    volume = storage.PersistentVolume(metadata={"name": "v", "annotations": {BACKUP: "false"}})
    volume.spec.claimRef.MergeFrom(core.ObjectReference(namespace="shop", name="cache"))
    volume.spec.persistentVolumeSource.nfs.server = "nas"
    assert meaning("web", workload("web", "shop", "rows", "cache"), volume)[1] == ["rows"]


def test_a_workload_has_the_claims_of_its_replicas():
    db = apps.StatefulSet(metadata={"name": "db", "namespace": "shop"}, spec={"replicas": 2})
    db.spec.volumeClaimTemplates.add().metadata.name = "data"
    assert meaning("db", db) == ("statefulset/db -n shop", ["data-db-0", "data-db-1"])
    web = workload("web", "shop", "cache")
    web.metadata.annotations[REPLICA_CLAIMS] = '{"cache": ["cache-2"]}'
    assert meaning("web", web)[1] == ["cache", "cache-2"]


def test_a_deleted_application_gets_back_what_serves_it_and_nothing_else():
    web = workload("web", "shop")
    web.spec.template.spec.containers[0].envFrom.add().secretRef.localObjectReference.name = "login"
    ingress = networking.Ingress(metadata={"name": "door", "uid": "door"})
    ingress.spec.rules.add().ingressRuleValue.http.paths.add().backend.service.name = "front"
    objects = [web, ingress, workload("other", "shop")]
    objects += [core.Secret(metadata={"name": name, "uid": name}) for name in ("login", "foreign")]
    for name, app in (("front", "web"), ("back", "other")):
        objects.append(core.Service(metadata={"name": name, "uid": name}, spec={"selector": {"app": app}}))
    found = parts.uids_of(
        Subject("deployment", "shop", "web"), [(kind_of(each), each) for each in objects], ()
    )
    assert found == {"web", "login", "front", "door"}


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("albums/a.jpg", [b"albums/a.jpg"]),
        (".", [b""]),
        ("/photos/albums/", [b"library/albums"]),
        ("./data/a.jpg", [b"data/a.jpg", b"a.jpg"]),
        ("albums/../../etc", []),
        ("/photos/../etc", []),
        ("/photos2", []),
    ],
)
def test_a_path_is_relative_to_its_volume_or_as_a_container_sees_it(text, wanted):
    assert relative_paths(text, [Mount("./data"), Mount("/photos", "library")]) == wanted


def test_an_age_may_have_days_and_weeks():
    ages = [100 * DAY - parse_moment(text, 100 * DAY) for text in ("7d", "1.5d", "2w", "1d12h")]
    assert ages == [7 * DAY, 1.5 * DAY, 14 * DAY, 1.5 * DAY]
