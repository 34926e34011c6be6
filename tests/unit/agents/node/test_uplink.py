"""Recognizing a cloud's VM by its firmware."""

import pytest

from orchestra_agent.node.uplink import is_cloud_vm


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"sys_vendor": "Amazon EC2"}, True),
        ({"sys_vendor": "QEMU", "chassis_asset_tag": "OracleCloud.com"}, True),
        ({"sys_vendor": "Microsoft Corporation", "product_name": "Virtual Machine"}, False),
        ({}, False),
    ],
)
def test_only_a_clouds_firmware_counts(tmp_path, files, expected):
    for name, text in files.items():
        (tmp_path / name).write_text(f"{text}\n")
    assert is_cloud_vm(tmp_path) == expected
