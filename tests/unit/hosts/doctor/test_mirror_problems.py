"""The doctor says what a node lacks for mirrored volumes, and how to install it."""

import pytest

from orchestra.features.diagnosis.model.volumes import mirror_setup_problems
from orchestra.features.drbd.hosts import mirror_problems
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import MASTER
from tests.mirrored_volumes import supporting_node
from tests.unit.hosts.doctor.test_problems import NODE, read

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
            "distribution ubuntu\ndistribution debian\nmirror_lacks drbd\nkernel 6.8.0-9-generic",
            "linux-modules-extra-6.8.0-9-generic",
            True,
        ),
        ("distribution debian\nmirror_lacks drbd", "boot a kernel that has it", False),
        ("mirror_conflict version", "drbd-dkms", False),
        ("mirror_conflict resources", "*.res", False),
        (DROPPING, "nft insert rule inet mine in ip saddr ADDRESS tcp dport 7100-7355 accept", False),
    ],
)
def test_each_lack_has_its_remedy(lines: str, remedy: str, is_fixable: bool) -> None:
    (problem,) = mirror_problems(read(lines), NODE)
    assert (remedy in problem.remedy, bool(problem.fix), problem.is_fatal) == (True, is_fixable, False)
    assert not list(mirror_problems(read(lines), MachinePurpose(frozenset([MASTER]))))


@pytest.mark.parametrize("lines", ["", f"{DROPPING}\nnft tcp dport 7100-7355 accept", "iptables :INPUT DROP"])
def test_a_node_that_is_ready_has_no_problem(lines: str) -> None:
    assert not list(mirror_problems(read(lines), NODE))


UBUNTU = "distribution ubuntu\nkernel 6.8.0-9-generic\nkernel_modules 6.8.0-9-generic drbd loop\n"
EXTRA = "linux-modules-extra-6.8.0-9-generic"


@pytest.mark.parametrize(
    ("image", "extra"),
    [
        ("virtual", "linux-image-extra-virtual"),
        ("virtual-hwe-24.04", "linux-image-extra-virtual-hwe-24.04"),
        ("aws-lts-24.04", "linux-modules-extra-aws-lts-24.04"),
        ("azure", "linux-modules-extra-azure"),
    ],
)
@pytest.mark.parametrize("state", ["mirror_lacks drbd", f"kernel_package {EXTRA}"])
def test_on_ubuntu_later_kernels_get_the_module_too(image: str, extra: str, state: str) -> None:
    lines = f"{UBUNTU}kernel_package linux-image-{image} linux-image-6.8.0-9-generic\n"
    (problem,) = mirror_problems(read(lines + state), NODE)
    assert f" {extra} && " in problem.fix
    assert not list(mirror_problems(read(f"{lines}kernel_package {EXTRA}\nkernel_package {extra}"), NODE))


def test_a_kernel_package_that_brings_the_extra_modules_needs_no_other() -> None:
    lines = f"{UBUNTU}kernel_package {EXTRA}\nkernel_package linux-image-gcp linux-firmware, {EXTRA}"
    assert not list(mirror_problems(read(lines), NODE))


def test_a_module_that_the_next_boot_loses_is_named_before() -> None:
    others = f"{UBUNTU}kernel_modules 6.8.0-8-generic loop\nkernel_modules 6.9.0-1-lowlatency loop\n"
    assert not list(mirror_problems(read(others), NODE))
    (problem,) = mirror_problems(read(f"{others}kernel_modules 6.8.0-10-generic loop"), NODE)
    assert "6.8.0-10-generic, lacks drbd" in problem.cause
    assert problem.fix.endswith(" linux-modules-extra-6.8.0-10-generic")


def test_a_single_master_gets_a_hint() -> None:
    nodes = [supporting_node("a"), supporting_node("b")]
    assert not list(mirror_setup_problems(nodes, masters=3))
    (problem,) = mirror_setup_problems(nodes, masters=1)
    assert problem.cause.startswith("the cluster has one master")
