"""The doctor says what a node lacks for mirrored volumes, and how to install it."""

import pytest

from orchestra.hosts.doctor.mirrors import mirror_findings
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import MASTER
from orchestra.objects.findings.volumes import mirror_setup_findings
from tests.mirrored_volumes import supporting_node
from tests.unit.hosts.doctor.test_findings import NODE, read

DROPPING = "nft table inet mine {\nnft chain in {\nnft type filter hook input priority 0; policy drop;"


@pytest.mark.parametrize(
    ("lines", "remedy", "is_fixable"),
    [
        ("program apt-get\nmirror_lacks drbdsetup\nmirror_lacks drbdmeta", "recommends drbd-utils`", True),
        (
            "program apk\nmirror_lacks resize2fs\nmirror_lacks losetup",
            "apk add e2fsprogs-extra losetup`",
            True,
        ),
        ("mirror_lacks drbdsetup", "install drbd-utils", False),
        (
            "distribution ubuntu\ndistribution debian\nmirror_lacks drbd",
            "linux-modules-extra-$(uname -r)",
            True,
        ),
        ("distribution debian\nmirror_lacks drbd", "boot a kernel that has it", False),
        ("mirror_conflict version", "drbd-dkms", False),
        ("mirror_conflict resources", "*.res", False),
        (DROPPING, "nft insert rule inet mine in tcp dport 7100-7355 accept", False),
    ],
)
def test_each_lack_has_its_remedy(lines: str, remedy: str, is_fixable: bool) -> None:
    (finding,) = mirror_findings(read(lines), NODE)
    assert (remedy in finding.remedy, bool(finding.fix), finding.is_fatal) == (True, is_fixable, False)
    assert not list(mirror_findings(read(lines), MachinePurpose(frozenset([MASTER]))))


@pytest.mark.parametrize("lines", ["", f"{DROPPING}\nnft tcp dport 7100-7355 accept", "iptables :INPUT DROP"])
def test_a_node_that_is_ready_has_no_finding(lines: str) -> None:
    assert not list(mirror_findings(read(lines), NODE))


def test_a_single_master_gets_a_hint() -> None:
    nodes = [supporting_node("a"), supporting_node("b")]
    assert not list(mirror_setup_findings(nodes, masters=3))
    (finding,) = mirror_setup_findings(nodes, masters=1)
    assert finding.problem.startswith("the cluster has one master")
