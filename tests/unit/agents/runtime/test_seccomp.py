"""The default seccomp filter, run by an interpreter of its instructions."""

import struct

import pytest

from orchestra_agent.pod_model.spec.security import ALL_CAPABILITIES, DEFAULT_CAPABILITIES, capability_mask
from orchestra_agent.runtime.spawner import seccomp_profiles
from orchestra_agent.runtime.spawner.isolation.seccomp import default_filter

ALLOWED, REFUSED, MISSING = 0x7FFF0000, 0x50001, 0x50026
X86_64, I386, AARCH64, ARM = 0xC000003E, 0x40000003, 0xC00000B7, 0x40000028
NEW_USER, THREAD = 0x10000000, 0x00010000


def answer(program: bytes, architecture: int, number: int, first: int = 0) -> int:
    """The filter's answer to a system call. Source: the kernel's Documentation/networking/filter."""
    data = struct.pack("=IIQQ", number, architecture, 0, first)
    steps = list(struct.iter_unpack("=HBBI", program))
    at = loaded = 0
    while True:
        code, yes, no, value = steps[at]
        at += 1
        match code:
            case 0x20:
                (loaded,) = struct.unpack_from("=I", data, value)
            case 0x05:
                at += value
            case 0x15:
                at += yes if loaded == value else no
            case 0x35:
                at += yes if loaded >= value else no
            case 0x45:
                at += yes if loaded & value else no
            case 0x06:
                return int(value)
            case _:
                raise AssertionError(f"no such instruction: {code:#x}")


@pytest.mark.parametrize(
    ("machine", "architecture", "read", "mount", "clone"),
    [
        ("x86_64", X86_64, 0, 165, 56),
        ("x86_64", I386, 3, 21, 120),
        ("aarch64", AARCH64, 63, 40, 220),
        ("aarch64", ARM, 3, 21, 120),
        ("armv7l", ARM, 3, 21, 120),
    ],
)
def test_calls_are_refused_by_architecture(
    machine: str, architecture: int, read: int, mount: int, clone: int
) -> None:
    program = default_filter(machine, DEFAULT_CAPABILITIES)
    assert answer(program, architecture, read) == ALLOWED
    assert answer(program, architecture, mount) == REFUSED
    assert answer(program, architecture, mount + 100_000) == ALLOWED
    assert answer(program, architecture, clone, THREAD) == ALLOWED
    assert answer(program, architecture, clone, NEW_USER) == REFUSED
    # On ENOSYS the C library uses clone.
    assert answer(program, architecture, 435) == MISSING


@pytest.mark.parametrize(
    ("machine", "architecture", "number"),
    [("x86_64", X86_64, 41), ("x86_64", I386, 359), ("aarch64", AARCH64, 198), ("aarch64", ARM, 281)],
)
def test_sockets_to_a_virtual_machines_host_are_refused(machine: str, architecture: int, number: int) -> None:
    program, inet, vsock = default_filter(machine, DEFAULT_CAPABILITIES), 2, 40
    assert [answer(program, architecture, number, family) for family in (inet, vsock)] == [ALLOWED, REFUSED]


def test_a_capability_allows_its_calls() -> None:
    reboot, mount, add_key = 169, 165, 248
    program = default_filter("x86_64", DEFAULT_CAPABILITIES | capability_mask(["SYS_BOOT"]))
    assert [answer(program, X86_64, number) for number in (reboot, mount)] == [ALLOWED, REFUSED]
    program = default_filter("x86_64", ALL_CAPABILITIES)
    assert [answer(program, X86_64, number) for number in (reboot, mount, 435)] == [ALLOWED] * 3
    assert answer(program, X86_64, 56, NEW_USER) == ALLOWED
    assert answer(program, X86_64, add_key) == REFUSED


@pytest.mark.parametrize(
    ("machine", "architecture", "chroot", "pivot_root", "personality", "socket"),
    [
        ("x86_64", X86_64, 161, 155, 135, 41),
        ("x86_64", I386, 61, 217, 136, 359),
        ("aarch64", AARCH64, 51, 41, 92, 198),
        ("aarch64", ARM, 61, 218, 136, 281),
    ],
)
def test_an_image_is_refused_what_containerd_refuses(
    machine: str, architecture: int, chroot: int, pivot_root: int, personality: int, socket: int
) -> None:
    fixed_addresses, ciphers, inet, linux32, question = 0x40000, 38, 2, 8, 0xFFFFFFFF
    calls = [(chroot, 0), (pivot_root, 0), (personality, fixed_addresses), (socket, ciphers)]
    admin = capability_mask(["SYS_ADMIN"])
    image, other = default_filter(machine, admin, of_image=True), default_filter(machine, admin)
    assert [answer(image, architecture, *call) for call in calls] == [REFUSED] * 4
    assert [answer(other, architecture, *call) for call in calls] == [ALLOWED] * 4
    usual = default_filter(machine, DEFAULT_CAPABILITIES, of_image=True)
    calls = [(chroot, 0), (personality, 0), (personality, linux32), (personality, question), (socket, inet)]
    assert [answer(usual, architecture, *call) for call in calls] == [ALLOWED] * 5


def test_calls_of_x32_and_of_another_architecture_are_refused() -> None:
    program = default_filter("x86_64", DEFAULT_CAPABILITIES)
    x32 = 0x40000000
    assert answer(program, X86_64, x32) == answer(program, X86_64, x32 + 165) == REFUSED
    assert answer(program, AARCH64, 0) == REFUSED


def test_an_unknown_machine_has_no_filter() -> None:
    assert default_filter("riscv64", DEFAULT_CAPABILITIES) == b""


def test_every_jump_is_within_the_bpf_limit() -> None:
    # The kernel checks everything else when a filter is installed.
    for machine in ("x86_64", "aarch64", "armv7l", "i686"):
        for of_image in (False, True):
            assert len(default_filter(machine, 0, of_image)) % 8 == 0
            assert len(default_filter(machine, 0, of_image)) // 8 < 4096


def test_a_profile_also_filters_the_architectures_that_it_lists() -> None:
    """libseccomp kills a program whose architecture the filter lacks, such as a 32-bit one."""
    profile = {
        "defaultAction": "SCMP_ACT_ALLOW",
        "architectures": ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_ARM"],
        "syscalls": [{"names": ["mount"], "action": "SCMP_ACT_ERRNO"}],
    }
    program = seccomp_profiles._compile(profile)
    read, mount = 3, 21
    for architecture in (I386, ARM):
        assert answer(program, architecture, read) == ALLOWED
        assert answer(program, architecture, mount) == REFUSED
    with pytest.raises(ValueError, match="the architecture SCMP_ARCH_VAX is unknown"):
        seccomp_profiles._compile({**profile, "architectures": ["SCMP_ARCH_VAX"]})


def test_a_profile_can_make_a_call_succeed_without_running_it() -> None:
    """In the OCI specification, `errnoRet` only defaults to EPERM if it is left out."""
    rule = {"action": "SCMP_ACT_ERRNO"}
    assert seccomp_profiles._action(rule, "action", "errnoRet") == 0x00050001
    assert seccomp_profiles._action({**rule, "errnoRet": 0}, "action", "errnoRet") == 0x00050000
