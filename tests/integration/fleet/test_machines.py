"""What the tests of fleets rely on in their machines."""

from pathlib import Path

from tests.integration.fleet.machines import Machines
from tests.integration.netns_cluster import until
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def test_traces_and_a_reboot_stay_on_their_machine(tmp_path):
    with Machines(tmp_path, 2) as machines:
        boots = [machines.run(name, BOOT_ID).strip() for name in machines.names]
        machines.run(
            "pi1",
            """set -e; rm /etc/issue; touch /usr/share/gone /run/left; rm /usr/share/gone
            mkdir /opt/left /var/lib/left; ip link add left type bridge; nft add table ip left
            echo '@reboot root exec sleep 901' >/etc/cron.d/left""",
        )
        files = {"/opt/left", "/var/lib/left", "/etc/cron.d/left"}
        assert machines.traces("pi1") == files | {"/run/left", "link left", "nft table ip left"}
        machines.run("pi1", "setsid -f reboot")
        until(lambda: machines.run("pi1", BOOT_ID).strip(), lambda found: found != boots[0])
        until(lambda: machines.traces("pi1"), lambda found: found == files | {"process sleep 901"})
        assert (machines.traces("pi2"), machines.run("pi2", BOOT_ID).strip()) == (set(), boots[1])
    assert not any(Path(each).exists() for each in files)
