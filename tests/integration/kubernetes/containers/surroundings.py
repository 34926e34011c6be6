"""Runs the probe in the pods of `probed.yaml`, and gives its facts a form that two clusters can share."""

import asyncio
import base64
import fnmatch
import json
import os
import re
import subprocess
from pathlib import Path

import yaml

from tests.images import PATH, Link, Registry, layer, special_programs
from tests.integration.kubernetes.containers.pods import Pods, new_namespace
from tests.integration.kubernetes.kubectl import Kubectl
from tests.needs import require

# The value of each fact, by its name.
Facts = dict[str, str]

_HERE = Path(__file__).parent
_KINDS = ("initContainers", "containers", "ephemeralContainers")
_INIT = "init"
_END = "end\tof the facts"
_KERNEL_TYPES = ("proc", "sysfs", "cgroup", "cgroup2", "devpts", "devtmpfs", "mqueue", "overlay", "tmpfs")
_USERS = {
    "/etc/passwd": "root:x:0:0::/root:/bin/sh\napp:x:999:998::/home/app:/bin/sh\n",
    "/etc/group": "root:x:0:\nwheel:x:10:root\napp:x:998:\nstaff:x:50:app\n",
    "/etc/hostname": "of-the-image\n",
    "/home/app": (0o750, 999),
    "/data": (0o750, 999),
    "/data/seed.txt": "of the image\n",
    "/tmp": (0o1777, 0),
    "/run/app": (0o755, 999),
    "/var/run": Link("/run"),
    "/opt/folder/file": "",
    "/opt/file": "",
}
# An image that was made of a whole machine has files where a runtime puts its own.
_ODD = {
    "/dev/null": "a file\n",
    "/dev/extra": "",
    "/proc/extra": "",
    "/etc": (0o775, 999),
    "/etc/hosts": "192.0.2.9 of-the-image\n",
    "/etc/resolv.conf": Link("../run/resolve/stub.conf"),
    "/vol": Link("/data"),
    "/tmp": (0o755, 999),
}


def push_probe(registry: Registry, folder: Path) -> None:
    """Builds the probe, and pushes its images."""
    require("musl-gcc")
    program = folder / "probe"
    subprocess.run(["musl-gcc", "-static", "-s", "-o", program, _HERE / "probe.c"], check=True)
    bare = [layer({"/bin/probe": program})]
    full = [*bare, layer(_USERS), special_programs(program, setuid="/opt/setuid", capable="/opt/capable")]
    for tag, layers, config in (
        ("bare", bare, {"Env": [], "Entrypoint": ["/bin/probe"]}),
        ("root", full, {}),
        ("named", full, {"User": "app", "WorkingDir": "/data", "Volumes": {"/data": {}, "/vol/new": {}}}),
        (
            "odd",
            [*full, layer(_ODD)],
            {"User": "app:staff", "Env": [PATH, "HOME=", "TERM=vt100", "HOSTNAME=x"]},
        ),
        ("numbered", full, {"User": "1234:50", "WorkingDir": "/work/of/image"}),
    ):
        registry.push(f"library/probe:{tag}", layers, {"Entrypoint": ["probe"], "Cmd": ["stay"], **config})


def machine() -> list[str]:
    """Returns what the facts depend on besides the runtime: this boot of the kernel, and what containers inherit."""
    status = Path("/proc/self/status").read_text()
    return [
        Path("/proc/sys/kernel/random/boot_id").read_text(),
        Path("/proc/self/limits").read_text(),
        Path("/proc/self/oom_score_adj").read_text(),
        str(os.getpriority(os.PRIO_PROCESS, 0)),
        *re.findall(r"^(?:Umask|CapBnd|NoNewPrivs|Seccomp|Cpus_allowed):.*", status, re.MULTILINE),
    ]


def table(folder: Path | str = "") -> dict[str, dict]:
    """Returns the pods of `probed.yaml`. `folder` is the one that their hostPaths name."""
    return yaml.safe_load((_HERE / "probed.yaml").read_text().replace("$FOLDER", str(folder)))


def _spec(row: dict) -> dict:
    spec = {key: value for key, value in row.items() if key != "ofTheNode"}
    for kind in _KINDS:
        given = [{key: value for key, value in each.items() if key != "exec"} for each in row.get(kind, ())]
        spec[kind] = [{"image": "probe:root", **each} for each in given]
    return spec | {"terminationGracePeriodSeconds": 1}


async def _outputs(pods: Pods, name: str, row: dict) -> dict[str, str]:
    """Runs a pod, and returns what each run of the probe has printed, with the pod's addresses as facts."""
    spec, found = _spec(row), {}
    later = {"ephemeralContainers": spec.pop("ephemeralContainers")}
    await pods.create(name, spec)
    status = await pods.started(name)
    for kind in _KINDS:
        if later.get(kind):
            await pods.call("PATCH", f"pods/{name}/ephemeralcontainers", {"spec": later})
            status = await pods.started(name, "ephemeralContainerStatuses")
        states = {each["name"]: each["state"] for each in status.get(f"{kind[:-1]}Statuses", ())}
        for container in row.get(kind, ()):
            runs = await _runs(pods, name, container, states.get(container["name"], status))
            found |= {f"{name}/{container['name']}{suffix}": text for suffix, text in runs.items()}
    return {run: f"address\t{status.get('podIP', 'none')}\n{text}" for run, text in found.items()}


async def _runs(pods: Pods, pod: str, container: dict, state: dict) -> dict[str, str]:
    """Returns the outputs of the probe in one container, by the ends of their names."""
    if "running" not in state and state.get("terminated", {}).get("exitCode") != 0:
        return {"": f"failure\t{state}"}
    name = container["name"]
    found = {"": await pods.log(pod, name, having=_END)}
    for kind in container.get("exec", ()):
        found[f"/exec-{kind}"] = await pods.execute(pod, "/bin/probe", container=name, tty=kind == "tty")
    return found


async def outputs(pods: Pods, folder: Path) -> dict[str, str]:
    """Runs all pods. Returns the probe's outputs by POD/CONTAINER, and by POD/CONTAINER/exec-KIND."""
    (folder / "a.txt").write_text("of the node\n")
    files = {"apiVersion": "v1", "metadata": {"name": "files"}}
    await pods.call("POST", "configmaps", files | {"kind": "ConfigMap", "data": {"a.txt": "plain"}})
    secret = {"kind": "Secret", "data": {"a.txt": base64.b64encode(b"secret").decode()}}
    await pods.call("POST", "secrets", files | secret)
    found = await asyncio.gather(*(_outputs(pods, name, row) for name, row in table(folder).items()))
    return {run: text for each in found for run, text in each.items()}


def _mounts(mountinfo: str) -> Facts:
    """Describes the topmost mount at each path. Source: proc_pid_mountinfo(5)."""
    found = {}
    for line in mountinfo.split("|"):
        own, _, common = line.partition(" - ")
        _, _, _, _, path, options, *peers = own.split()
        kind, *_, settings = common.split()
        if path.startswith(("/proc/", "/sys/")) and kind.endswith("tmpfs") and path != "/sys/fs/cgroup":
            found |= {f"mask {path}": "yes", f"mask {path} mount": f"{kind} {options}"}
            continue
        # The other settings name the node's folders, are those of its disk, or show in the files.
        shown = [each for each in settings.split(",") if re.match(r"(size|gid)=", each)]
        found[f"mount {path}"], _, found[f"mount {path} options"] = options.partition(",")
        found[f"mount {path} type"] = kind if kind in _KERNEL_TYPES else "disk"
        found[f"mount {path} settings"] = ",".join(shown) if shown and kind in _KERNEL_TYPES else "defaults"
        found[f"mount {path} propagation"] = ",".join(each.split(":")[0] for each in peers) or "private"
    return found


def _parsed(output: str) -> Facts:
    # The folder behind `..data` is named after the time of its making.
    output = re.sub(r"\.\.\d{4}_[\d_.]+", "..TIME", output)
    # Each cluster has its own server of names. Those of the table are in 192.0.2.0/24.
    output = re.sub(r"nameserver (?!192\.0\.2\.)[\d.]+", "nameserver DNS", output)
    lines = [line.partition("\t") for line in output.splitlines()]
    found = {name: " ".join(value.split()) for name, _, value in lines if name}
    address = re.compile(rf"(?<![\d.]){re.escape(found.pop('address'))}(?![\d.])")
    found = {name: address.sub("ADDRESS", value) for name, value in found.items()}
    if "mountinfo" in found:
        found |= _mounts(found.pop("mountinfo"))
    if "text /etc/resolv.conf" in found:
        # The kubelet takes the options from a map, in any order.
        found["text /etc/resolv.conf"] = re.sub(
            r"(?<=options )[^|]*",
            lambda words: " ".join(sorted(words[0].split())),
            found["text /etc/resolv.conf"],
        )
    for unordered in found.keys() & {"text /etc/resolv.conf", "cgroup devices/devices.list"}:
        found[unordered] = "|".join(sorted(found[unordered].split("|")))
    return found


def _sharers(name: str, run: str, parsed: dict[str, Facts]) -> str:
    """Says whose namespace a run of the probe is in. `name` is the fact that has the namespace's number."""
    pod, container, *_ = run.split("/")
    same = {each for each, found in parsed.items() if found.get(name) == parsed[run][name]}
    if "node/main" in same:
        return "the node's"
    if any(re.fullmatch(f"{pod}/(?!{container}$|{_INIT}$)[^/]+", each) for each in same):
        return "the pod's"
    return "the container's" if f"{pod}/{container}" in same else "its own"


def facts(printed: dict[str, str]) -> dict[str, Facts]:
    """Returns the facts of each run, without the numbers and names that differ between any two clusters."""
    parsed, rows = {run: _parsed(text) for run, text in printed.items()}, table()
    node_name, found = parsed["node/main"].get("sysctl kernel/hostname"), {}
    for run, own in parsed.items():
        pod, container, *_ = run.split("/")
        # The real node has no hierarchy of version 2 beside those of version 1. Other tests make loop devices.
        left_out = [*rows[pod].get("ofTheNode", ()), "*unified*", "file /dev/loop[1-9]*"]
        # The kernel gives the numbers of an ended container's namespaces to others.
        left_out += ["namespace *"] * (container == _INIT)
        is_left_out = re.compile("|".join(map(fnmatch.translate, left_out))).match
        found[run] = {
            name: _sharers(name, run, parsed)
            if name.startswith("namespace ")
            else "NODE"
            if value == node_name
            else value
            for name, value in own.items()
            if not is_left_out(name)
        }
    return found


async def of(admin: Kubectl, folder: Path) -> dict[str, Facts]:
    """Returns the facts of each run of the probe in a cluster. `folder` is for hostPaths."""
    async with new_namespace("probed", admin.url, admin.tls, admin.token) as pods:
        printed = await outputs(pods, folder)
        await pods.call("DELETE", "pods")
    # This helps to investigate a difference.
    (admin.folder / "probed.json").write_text(json.dumps(printed))
    return facts(printed)
