"""Containers fail early when the node lacks a device or a profile."""

from pathlib import Path

import pytest

from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.pods.containers.container_spec import check_devices_and_seccomp
from orchestra_agent.runtime.contract import Security


@pytest.mark.parametrize(
    ("wanted", "said"),
    [
        (Security(devices=("/dev/null", "/dev/ttyNone")), "this node has no /dev/ttyNone"),
        (Security(seccomp="seccomp/tight.json"), "seccompProfile: this node has no .*/seccomp/tight.json"),
    ],
)
def test_missing_device_or_profile_fails(tmp_path: Path, wanted: Security, said: str) -> None:
    with pytest.raises(SecurityFailure, match=said):
        check_devices_and_seccomp(wanted, tmp_path)


def test_existing_device_and_profile_pass(tmp_path: Path) -> None:
    (tmp_path / "seccomp").mkdir()
    (tmp_path / "seccomp" / "tight.json").write_text("{}")
    for seccomp in ("", "default", "seccomp/tight.json"):
        check_devices_and_seccomp(Security(devices=("/dev/null",), seccomp=seccomp), tmp_path)
