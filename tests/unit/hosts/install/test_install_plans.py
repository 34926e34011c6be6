"""The decisions of `orchestra install` and `uninstall`: settings, contexts, accounts and kept volumes."""

import pwd

import pytest

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.install.accounts import invoking_accounts
from orchestra.hosts.fleet.inventory.files import inventory_text, load_inventory
from orchestra.hosts.fleet.inventory.hosts import Inventory, InventoryHost
from orchestra.hosts.fleet.kept.volumes import in_creation_order, mark_superseded, reusable_volume
from orchestra.hosts.fleet.plans import Installation, context_server, settings_of
from orchestra.hosts.install.machine import refuse_foreign_data
from orchestra.hosts.install.plan import InstallRequest, desired_host, parse_changes, unfinished_join
from orchestra.objects import volumes
from orchestra.objects.volumes.copies import COPIES
from orchestra.objects.volumes.drbd import DEGRADED, Mirror, read_mirror
from orchestra.pb import storage
from tests.mirrored_volumes import RESYNCING, mirrored_volume

BOTH = frozenset(("master", "agent"))
MACHINE = InventoryHost("pi1", name="pi1", is_local=True)


def installed_by(request, before=Installation(), roles=BOTH):  # noqa: B008
    host = desired_host(MACHINE, before, request, roles)
    settings = {role: settings_of(role, host, host.address or "10.0.0.5") for role in roles}
    return Installation("1-a", settings=settings)


def test_a_master_follows_its_address_unless_that_is_fixed():
    moving = installed_by(InstallRequest())
    assert moving.settings["master"]["follow-address"] is True
    assert moving.settings["agent"]["local-master"] == "127.0.0.1:7070"
    fixed = installed_by(InstallRequest(address="10.0.0.9"), moving)
    assert "follow-address" not in fixed.settings["master"]
    assert fixed.settings["agent"] == {
        "name": "pi1",
        "data-dir": "/var/lib/orchestra-agent",
        "address": "10.0.0.9",
    }
    assert installed_by(InstallRequest(), fixed) == fixed


def test_a_machine_without_a_master_does_not_look_for_a_local_one():
    node = installed_by(InstallRequest(), roles=frozenset(("agent",)))
    assert "local-master" not in node.settings["agent"]
    with pytest.raises(UsageError, match="runs no master"):
        installed_by(InstallRequest(changes=parse_changes(["master.v=1"])), node, frozenset(("agent",)))


def test_settings_stay_until_they_are_changed_or_removed():
    first = installed_by(InstallRequest(changes=parse_changes(["agent.labels=a=b", "master.v=1"])))
    assert installed_by(InstallRequest(), first) == first
    second = installed_by(InstallRequest(changes=parse_changes(["master.v="])), first)
    assert "v" not in second.settings["master"]
    assert second.settings["agent"]["labels"] == "a=b"


@pytest.mark.parametrize("text", ["labels=a", "node.labels=a", "agent.labels", "agent.=a"])
def test_a_change_needs_a_role_a_flag_and_a_value(text):
    with pytest.raises(UsageError, match="FLAG=VALUE"):
        parse_changes([text])


def test_a_name_must_be_valid_and_cannot_change():
    with pytest.raises(UsageError, match="--name"):
        installed_by(InstallRequest(name="My_Pi"))
    with pytest.raises(OrchestraError, match="installed as pi1"):
        installed_by(InstallRequest(name="pi2"), installed_by(InstallRequest()))


def test_only_the_first_roles_join_string_is_the_users():
    assert unfinished_join(Installation()) == ""
    assert unfinished_join(Installation(settings={"agent": {"join": "a"}})) == "a"
    assert unfinished_join(Installation(settings={"master": {}, "agent": {"join": "a"}})) == ""


def test_a_context_reaches_this_machines_master_over_loopback():
    addresses = {"a": "10.0.0.1:7070", "b": "10.0.0.2:7070", "starting": ""}
    assert context_server(addresses, "b") == "127.0.0.1:7070,10.0.0.1:7070"
    assert context_server(addresses, "node") == "10.0.0.1:7070,10.0.0.2:7070"


def test_an_inventory_keeps_which_host_is_local(tmp_path):
    inventory = Inventory("local", (MACHINE, InventoryHost("pi2")))
    path = tmp_path / "local.yaml"
    path.write_text(inventory_text(inventory))
    assert load_inventory(path) == inventory
    path.write_text("hosts: [{host: pi1, connection: telnet}]")
    with pytest.raises(OrchestraError, match="ssh or local"):
        load_inventory(path)


def test_variables_that_sudo_passes_on_are_the_users():
    root = pwd.getpwuid(0)
    user = next(each for each in pwd.getpwall() if each.pw_uid)
    environment = {"SUDO_USER": user.pw_name, "HOME": root.pw_dir, "KUBECONFIG": "/srv/kubeconfig"}
    assert [each.variables for each in invoking_accounts(environment)] == [
        {"HOME": root.pw_dir},
        {"HOME": user.pw_dir, "KUBECONFIG": "/srv/kubeconfig"},
    ]
    (only,) = invoking_accounts({**environment, "SUDO_USER": root.pw_name})
    assert only.variables == {"HOME": root.pw_dir, "KUBECONFIG": "/srv/kubeconfig"}


def test_a_kept_volume_is_reserved_for_a_new_claim_and_names_no_other_node():
    record = storage.PersistentVolume()
    record.metadata.name = "pvc-1"
    record.metadata.uid = "old"
    record.metadata.annotations.update(
        {
            volumes.PROVISIONED_BY: volumes.PROVISIONER,
            volumes.PROVIDED: "1Gi",
            volumes.HOLD: "a move",
            COPIES: "[]",
        }
    )
    record.spec.persistentVolumeSource.local.path = "volumes/pvc-1/data"
    record.spec.claimRef.namespace = "shop"
    record.spec.claimRef.name = "db"
    record.spec.claimRef.uid = "old-claim"
    volumes.set_node(record, "pi1")

    same = reusable_volume(record, "pi1")
    assert (same.metadata.uid, same.spec.claimRef.uid, same.spec.claimRef.name) == ("", "", "db")
    assert set(same.metadata.annotations) == {volumes.PROVISIONED_BY, volumes.PROVIDED, COPIES}
    renamed = reusable_volume(record, "pi2")
    assert volumes.holders(renamed) == ["pi2"]
    assert COPIES not in renamed.metadata.annotations


def provisioned(name, claim="db"):
    volume = storage.PersistentVolume()
    volume.metadata.name = name
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    volume.spec.persistentVolumeSource.local.path = f"volumes/{name}/data"
    volume.spec.claimRef.namespace = "shop"
    volume.spec.claimRef.name = claim
    volumes.set_node(volume, "pi1")
    return volume


def test_a_kept_volume_without_a_quota_does_not_get_one():
    record = provisioned("pvc-1")
    record.metadata.annotations[volumes.UNLIMITED_SIZE] = "true"
    assert reusable_volume(record, "pi1").metadata.annotations[volumes.UNLIMITED_SIZE] == "true"


def test_only_the_newest_volume_of_a_claim_is_reserved_for_it():
    kept = [provisioned("pvc-1"), provisioned("pvc-2", claim="other"), provisioned("pvc-3")]
    mark_superseded(kept)
    # The next cluster's nodes may save the volumes in another order.
    again = [reusable_volume(each, "pi1") for each in reversed(kept)]
    mark_superseded(again)
    assert [each.metadata.name for each in again if not each.spec.claimRef.uid] == ["pvc-3", "pvc-2"]


def test_a_retained_volume_that_was_edited_later_is_still_the_older_one():
    live, retained = provisioned("pvc-live"), provisioned("pvc-retained")
    live.metadata.creationTimestamp.seconds = 200
    retained.metadata.creationTimestamp.seconds = 100
    kept = [reusable_volume(each, "pi1") for each in in_creation_order([live, retained])]
    mark_superseded(kept)
    assert [each.metadata.name for each in kept if not each.spec.claimRef.uid] == ["pvc-live"]


@pytest.mark.parametrize(("role", "name"), [("master", "wal"), ("agent", "spawner.tag")])
def test_the_data_of_a_process_that_was_started_by_hand_is_not_taken_over(tmp_path, role, name):
    (tmp_path / "volumes").mkdir()
    refuse_foreign_data(role, str(tmp_path))
    (tmp_path / name).touch()
    with pytest.raises(OrchestraError, match=f"data of another {role}"):
        refuse_foreign_data(role, str(tmp_path))


def test_a_kept_mirrored_volume_starts_alone_in_a_new_link():
    kept = reusable_volume(mirrored_volume(RESYNCING), "pi1")
    assert read_mirror(kept) == Mirror(serial=2, link=8, is_formatted=True)
    assert volumes.holders(kept) == ["pi1"]
    assert DEGRADED not in kept.metadata.annotations
