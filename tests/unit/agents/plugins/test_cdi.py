"""Parsing and resolving CDI specs, and reading NVIDIA's list of devices."""

import json

import pytest

from orchestra.pb.device_plugin_pb2 import ContainerAllocateResponse
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.plugins.cdi import nvidia
from orchestra_agent.plugins.cdi.edits import ContainerEdits, DeviceNode, Hook, Mount
from orchestra_agent.plugins.cdi.injection import inject
from orchestra_agent.plugins.cdi.resolution import SpecFile, annotated_devices, resolve
from orchestra_agent.plugins.cdi.specs import InvalidSpec, parse_spec
from orchestra_agent.plugins.contract import DeviceFailure
from orchestra_agent.plugins.devices.allocation import edits_of
from orchestra_agent.runtime.contract import ContainerSpec

YAML = """
cdiVersion: 0.5.0
kind: nvidia.com/gpu
devices:
- name: 0
  containerEdits:
    deviceNodes: [{path: /dev/nvidia0, fileMode: 0660}]
containerEdits:
  env: [A=b=c]
  additionalGIDs: [0, 44]
  mounts: [{hostPath: /lib/x.so, containerPath: /usr/lib//x.so, options: [ro, rbind]}]
  hooks: [{hookName: createContainer, path: /bin/hook, timeout: 600}]
"""


def spec_text(edits=None, names=("a",), **top):
    devices = [{"name": name, "containerEdits": edits or {"env": [f"DEVICE={name}"]}} for name in names]
    return json.dumps({"cdiVersion": "1.0.0", "kind": "x.io/y", "devices": devices, **top}).encode()


def file(path, priority, **fields):
    return SpecFile(path, priority, parse_spec(spec_text(**fields)))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_yaml_spec_has_all_edits(encoding):
    spec = parse_spec(YAML.replace("\n", "\r\n").encode(encoding))
    edits = resolve(["nvidia.com/gpu=0"], [SpecFile("f", 0, spec)])
    assert edits.env == (("A", "b=c"),)
    assert edits.gids == (44,)
    assert edits.devices == (DeviceNode("/dev/nvidia0", "/dev/nvidia0", mode=0o660),)
    assert edits.mounts == (Mount("/lib/x.so", "/usr/lib/x.so", ("ro", "rbind")),)
    assert edits.hooks == (Hook("createContainer", "/bin/hook", ("/bin/hook",), (), 25),)


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"", "the spec is not an object"),
        (b"{", "neither JSON nor YAML"),
        (b"\xff\x00\xff", "neither JSON nor YAML"),
        (spec_text(cdiVersion="2.0.0"), "is not one of 0.1.0 to 1.1.0"),
        (spec_text(kind="gpu"), "VENDOR/CLASS"),
        (spec_text(names=()), "no devices"),
        (spec_text(names=("a", "a")), "listed twice"),
        (spec_text(names=("a/b",)), "not a valid name"),
        (spec_text({"environment": []}), 'unknown field "environment"'),
        (spec_text({"env": ["A"]}), "NAME=VALUE"),
        (spec_text({"env": "A=b"}), "env is not a list"),
        (spec_text({"env": ["A=\0"]}), "is not a string"),
        (spec_text({"deviceNodes": [{"path": "dev/x"}]}), "not an absolute path"),
        (spec_text({"deviceNodes": [{"path": "/x", "type": "d"}]}), "unknown type"),
        (spec_text({"deviceNodes": [{"path": "/x", "permissions": "rx"}]}), "unknown permissions"),
        (spec_text({"deviceNodes": [{"path": "/x", "major": -1}]}), "major is not a number"),
        (spec_text({"hooks": [{"hookName": "later", "path": "/x"}]}), "is not one of prestart"),
    ],
)
def test_an_invalid_spec_is_explained(content, why):
    with pytest.raises(InvalidSpec, match=why):
        parse_spec(content)


def test_common_edits_apply_once_and_before_those_of_devices():
    files = [file("f", 0, names="ab", containerEdits={"env": ["COMMON=1"]})]
    edits = resolve(["x.io/y=b", "x.io/y=a", "x.io/y=b"], files)
    assert edits.env == (("COMMON", "1"), ("DEVICE", "b"), ("DEVICE", "a"))


def test_a_higher_priority_wins_and_an_equal_one_conflicts():
    static = [file("/etc/cdi/1", 0), file("/etc/cdi/2", 0, names="ab")]
    with pytest.raises(DeviceFailure, match="in both /etc/cdi/1 and /etc/cdi/2"):
        resolve(["x.io/y=a"], static)
    assert resolve(["x.io/y=b"], static).env == (("DEVICE", "b"),)
    dynamic = file("/var/run/cdi/1", 1, edits={"env": ["DYNAMIC=1"]})
    assert resolve(["x.io/y=a"], [*static, dynamic]).env == (("DYNAMIC", "1"),)


def test_a_missing_device_is_reported_with_the_invalid_files():
    files = [file("good", 0), SpecFile("bad", 0, None, "it has no devices")]
    assert resolve(["x.io/y=a"], files).env
    with pytest.raises(DeviceFailure, match=r"devices x\.io/y=z: .*bad is invalid: it has no devices"):
        resolve(["x.io/y=a", "x.io/y=z"], files)


@pytest.mark.parametrize(
    "edits",
    [
        {"intelRdt": {"closID": "a"}},
        {"mounts": [{"hostPath": "tmpfs", "containerPath": "/a", "type": "tmpfs"}]},
    ],
)
def test_an_edit_that_cannot_be_made_is_never_ignored(edits):
    with pytest.raises(DeviceFailure, match="not supported"):
        resolve(["x.io/y=a"], [file("f", 0, edits=edits)])


def test_only_cdis_annotations_name_devices():
    assert annotated_devices({"cdi.k8s.io/p": "x.io/y=a,x.io/y=b", "other": "x.io/y=c"}) == [
        "x.io/y=a",
        "x.io/y=b",
    ]


@pytest.mark.parametrize(
    ("value", "names"),
    [
        ("", []),
        ("void", []),
        ("0, GPU-1", ["nvidia.com/gpu=0", "nvidia.com/gpu=GPU-1"]),
        ("x.io/y=a", ["x.io/y=a"]),
        ("/var/run/nvidia-container-devices", ["nvidia.com/gpu=GPU-2"]),
    ],
)
def test_nvidias_lists_of_devices(value, names):
    mounts = ["/var/run/nvidia-container-devices/GPU-2", "/var/run/nvidia-container-devices/imex/0", "/mps"]
    assert nvidia.visible_devices({"NVIDIA_VISIBLE_DEVICES": value}, mounts) == names


def test_only_the_missing_mount_of_a_device_plugin_is_created(tmp_path):
    source = tmp_path / "missing" / "folder"
    spec = ContainerSpec(
        container="c", pod="p", argv=["true"], environment={}, working_directory="/", log_path=""
    )
    arguments = KubeletRoot.of(tmp_path), tmp_path / "bundle"
    with pytest.raises(DeviceFailure, match="which this node does not have"):
        inject(spec, ContainerEdits(mounts=(Mount(str(source), "/a"),)), *arguments, can_mount=True)
    answer = ContainerAllocateResponse(mounts=[{"host_path": str(source), "container_path": "/a"}])
    assert inject(spec, edits_of(answer), *arguments, can_mount=True).mounts[0].source == str(source)
    assert source.is_dir()
