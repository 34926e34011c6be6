"""The OCI bundle of a container that has hooks, and the hooks that the agent itself runs.

A hook reads the container's *state* from its stdin. The state names the *bundle*, a folder whose config.json
describes the container. The spawner runs the hooks that precede the container's program, and for them mounts
the container's root at `rootfs` in the bundle. The hooks poststart and poststop run here. They are read back
from config.json, so that they also run after a restart of the agent.

Source: the OCI runtime specification, "Filesystem Bundle" and "POSIX-platform Hooks".
"""

import json
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.runtime.contract import ContainerSpec

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import HookSettings

_OCI_VERSION: Final = "1.2.0"
# How much of the end of a failed hook's output is reported.
_OUTPUT_BYTES_MAX: Final = 500


def state_of(bundle: Path) -> dict[str, str]:
    """Returns the constant fields of a container's state. The bundle's name is the container's id."""
    return {"ociVersion": _OCI_VERSION, "id": bundle.name, "bundle": str(bundle)}


def create(
    bundle: Path, spec: ContainerSpec, hooks: Sequence["HookSettings"], device_variables: Mapping[str, str]
) -> None:
    """Writes a bundle. Blocks. Raises: OSError.

    Of the container's variables it has only `device_variables`, which plugins and CDI specs have set. The
    others, like the program's arguments, may come from Secrets, and must not steer a hook that runs as root.
    """
    by_stage: dict[str, list[object]] = {}
    for hook in hooks:
        env = [f"{name}={value}" for name, value in hook["env"].items()]
        entry = {"path": hook["path"], "args": hook["args"], "env": env, "timeout": hook["timeout_s"]}
        by_stage.setdefault(hook["stage"], []).append(entry)
    config = {
        "ociVersion": _OCI_VERSION,
        "root": {"path": str(bundle / "rootfs")},
        "process": {
            "args": list(spec.argv[:1]),
            "env": [f"{name}={value}" for name, value in device_variables.items()],
            "cwd": spec.working_directory,
        },
        "mounts": [
            {"destination": each.target, "source": each.source, "type": "bind"} for each in spec.mounts
        ],
        "hooks": by_stage,
    }
    bundle.mkdir(0o700, parents=True, exist_ok=True)
    (bundle / "rootfs").mkdir(exist_ok=True)
    (bundle / "config.json").write_text(json.dumps(config))


def run_poststart(bundle: Path, pid: int) -> list[str]:
    """Runs a started container's poststart hooks, and returns a message for each failure. Blocks."""
    return _run_hooks(bundle, "poststart", {**state_of(bundle), "status": "running", "pid": pid})


def finish(bundle: Path) -> list[str]:
    """Runs the poststop hooks and removes the bundle, if it exists. Returns the hooks' failures. Blocks."""
    failures = _run_hooks(bundle, "poststop", {**state_of(bundle), "status": "stopped"})
    remove_tree(bundle)
    return failures


def finish_all(folder: Path) -> list[str]:
    """Calls `finish` for each bundle in a folder, which may not exist. Blocks."""
    return [failure for bundle in sorted(folder.glob("*")) for failure in finish(bundle)]


def _run_hooks(bundle: Path, stage: str, state: dict[str, object]) -> list[str]:
    try:
        hooks = json.loads((bundle / "config.json").read_bytes())["hooks"].get(stage, ())
    except FileNotFoundError:
        return []
    except (OSError, ValueError) as error:
        # The machine may have lost power before the file reached the disk.
        return [f"the {stage} hooks cannot be read from {bundle}: {error}"]
    failures = []
    for hook in hooks:
        with tempfile.TemporaryFile(dir=bundle) as output:
            try:
                code = subprocess.run(
                    hook["args"],
                    executable=hook["path"],
                    env=dict(entry.split("=", 1) for entry in hook["env"]),
                    input=json.dumps(state).encode(),
                    stdout=output,
                    stderr=output,
                    timeout=hook["timeout"],
                    check=False,
                ).returncode
                outcome = f"exited with {code}" if code else ""
            except subprocess.TimeoutExpired:
                outcome = f"did not end within {hook['timeout']} s"
            except OSError as error:
                outcome = f"cannot be run: {error.strerror}"
            output.seek(max(0, output.tell() - _OUTPUT_BYTES_MAX))
            text = output.read(_OUTPUT_BYTES_MAX).decode(errors="replace").strip()
        if outcome:
            details = f": {text}" if text else ""
            failures.append(f"the {stage} hook {hook['path']} {outcome}{details}")
    return failures
