"""Short runs of the scenarios of `./scripts/vm`, on machines with Debian's systemd."""

from contextlib import closing

from orchestra.objects.volumes import MIRRORED_CLASS
from scripts.harness.walking import walk
from scripts.virtual import install_steps, mesh_steps, supplies
from scripts.virtual.image import image
from scripts.virtual.machine import lan
from scripts.virtual.mirror_cluster import mirror_cluster, until
from scripts.virtual.mirror_steps import writer
from tests.integration.kernel.marks import ON_KERNEL

pytestmark = ON_KERNEL


def test_an_installation_serves_its_database_again_after_a_reboot_and_is_removed_whole(tmp_path):
    downloads = image(), supplies.supplies(), supplies.build_wheel(tmp_path)
    with lan(), closing(install_steps.Site(*downloads, tmp_path)) as site:
        assert walk(site, install_steps.FIRST_MACHINE_STEPS, "install")


def test_pods_talk_over_the_kernels_wireguard(tmp_path):
    steps = (mesh_steps.joins, mesh_steps.matches_wg, mesh_steps.connects, mesh_steps.rotates)
    with mesh_steps.sites(tmp_path) as sites:
        assert walk(sites, steps, "mesh")


def test_a_mirrored_volume_fails_over_with_its_last_write(tmp_path):
    with mirror_cluster(tmp_path, volatile_disks=True) as cluster:
        writer.start_writer(cluster, MIRRORED_CLASS)
        writer.wait_until_redundant(cluster)
        rows = writer.wait_for_rows(cluster)
        primary = writer.read_volume(cluster)[0]
        peer = writer.read_peer(cluster)
        # A new writer would make the same rows again, so only this file shows that the data has moved.
        writer.on_primary(cluster, "echo last >data/last && sync data/last data/")

        cluster.cut_power(primary)
        until("the volume does not fail over", lambda: writer.read_volume(cluster)[0] == peer)
        cluster.power_on(primary)

        assert writer.wait_for_rows(cluster) >= rows
        assert writer.on_primary(cluster, "cat data/last") == "last"
        writer.wait_until_redundant(cluster)
