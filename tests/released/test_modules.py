"""Every module of a release can be imported under the path that it had, and the offered ones keep their names."""

import importlib
import subprocess
import sys

import pytest

from orchestra.moved import MOVED_NAMES
from orchestra.moved.modules import MOVED, new_path
from tests.released.site import ROOT
from tests.released.versions import RELEASED

# Each line has a module, and after it the names that programs may take from it. 0.3.0 has no such list.
MODULES = [line.split() for path in RELEASED.glob("*/modules.txt") for line in path.read_text().splitlines()]
# Internal modules and packages that are gone. No release offered a name in them.
DELETED = (
    "orchestra.base.exiting",
    "orchestra.base.lazy_patterns",
    "orchestra.base.lazy_protobuf",
    "orchestra.base.records",
    "orchestra.base.startup",
    "orchestra.cli.resources.claim_filling",
    "orchestra.cli.resources.volume_tasks",
    "orchestra.cli.verbs.namespace_backups",
    "orchestra.cli.verbs.restic_backups",
    "orchestra.cli.verbs.restored_claims",
    "orchestra.cli.verbs.restored_folders",
    "orchestra.cli.verbs.restored_objects",
    "orchestra.cli.verbs.restored_workloads",
    "orchestra.cli.verbs.saved_sources",
    "orchestra.cli.verbs.volume_backups",
    "orchestra.cli.verbs.volume_tasks",
    "orchestra.control.controllers.attachments.loader",
    "orchestra.control.controllers.autoscaling.loader",
    "orchestra.control.controllers.autoscaling.starting",
    "orchestra.control.controllers.devices.loader",
    "orchestra.control.controllers.published_ports.loader",
    "orchestra.control.controllers.start_order.loader",
    "orchestra.control.controllers.storage.mirrors.loader",
    "orchestra.control.controllers.storage.snapshots.loader",
    "orchestra.hosts.local.hibernation",
    "orchestra.hosts.local.waiter",
    "orchestra.master.leader.component_metrics.loader",
    "orchestra.master.processes",
    "orchestra.master.splitting",
    "orchestra_agent.runtime.spawner.code_pages",
    "orchestra_agent.runtime.spawner.linux.code_pages",
    "orchestra_agent.network.component_metrics.loader",
    "orchestra_agent.network.ingress.loader",
    "orchestra_agent.network.published_ports.loader",
    "orchestra_agent.network.scale_to_zero.loader",
    "orchestra_agent.network.vpn.loader",
    "orchestra_agent.proxy_switch",
    "orchestra_agent.sleep_switch",
    "orchestra_agent.volumes.copier.amending.packs",
    "orchestra_agent.volumes.csi.loader",
    "orchestra_agent.volumes.persistent_volumes.mirror_loader",
)
# Modules that are gone with their names, each by an upgrade step of the changelog.
WITHDRAWN = ("orchestra.client.waiting.last_copies", "orchestra.client.waiting.redundancy")


def is_in_the_tree(module: str) -> bool:
    path = ROOT / ("agents" if module.startswith("orchestra_agent") else "") / module.replace(".", "/")
    return path.with_suffix(".py").exists() or (path / "__init__.py").exists()


def test_an_old_path_yields_the_module_of_today() -> None:
    assert len(MODULES) > 500
    for path, *names in MODULES:
        if path in WITHDRAWN:
            continue
        if any(f"{path}.".startswith(f"{deleted}.") for deleted in DELETED):
            assert (names, is_in_the_tree(path)) == ([], False), path
            continue
        current = path if is_in_the_tree(path) else new_path(path)
        if current != path:
            # `from package import module` comes first, because the other form would leave it nothing to find.
            package, _, last = path.rpartition(".")
            assert hasattr(__import__(package, fromlist=[last]), last), path
        module = importlib.import_module(path)
        assert module.__name__ == module.__spec__.name == current
        assert module is sys.modules[module.__name__]
        assert [name for name in names if not hasattr(module, name)] == []


def test_names_that_have_left_a_module_are_found_there() -> None:
    for path, names in MOVED_NAMES.items():
        module = importlib.import_module(path)
        assert [name for name in names if name in vars(module) or not hasattr(module, name)] == []
        assert not hasattr(module, "nothing")


def test_every_row_of_the_table_serves_a_released_module() -> None:
    paths = [f"{path}." for path, *_ in MODULES]
    rows = [f"{old}." for old in MOVED]
    assert [row for row in rows if not any(path.startswith(row) for path in paths)] == []


@pytest.mark.parametrize("path", ["orchestra.raft.nothing", "orchestra.objects.kinds.nothing"])
def test_a_module_that_never_was_is_not_found(path: str) -> None:
    with pytest.raises(ModuleNotFoundError, match=path):
        importlib.import_module(path)


def test_a_new_process_imports_and_runs_modules_by_their_old_paths() -> None:
    program = (
        "from orchestra.cluster.member import Member as old; from orchestra import raft, store;"
        "from orchestra.store.replication.member import Member; assert old is Member and raft is store.raft"
    )
    subprocess.run([sys.executable, "-W", "error", "-c", program], check=True)
    # An agent of 0.4.0 starts this program, also after its files have been upgraded.
    command = [sys.executable, "-m", "orchestra.cli.static_pods"]
    asked = '{"node": "n1", "uids": {}}'
    assert subprocess.run(command, input=asked, capture_output=True, text=True, check=True).stdout == "{}"


@pytest.mark.parametrize("program", ["identity.join", "images.puller", "rootless.keeper", "volumes.copier"])
def test_an_old_agent_can_start_its_programs_after_an_upgrade(program: str) -> None:
    # Without its arguments and input, each program fails in its own first lines, before it changes anything.
    command = [sys.executable, "-P", "-m", f"orchestra_agent.{program}"]
    errors = subprocess.run(command, input="", capture_output=True, text=True, check=False, timeout=60).stderr
    current = f"orchestra_agent.{program}"
    current = current if is_in_the_tree(current) else new_path(current)
    assert str(ROOT / "agents" / current.replace(".", "/")) in errors
    assert "ImportError" not in errors
    assert "ModuleNotFoundError" not in errors


def test_orchestra_itself_uses_no_old_path() -> None:
    sources = [*ROOT.glob("orchestra/**/*.py"), *ROOT.glob("agents/**/*.py"), *ROOT.glob("scripts/**/*.py")]
    lines = (line.split() for source in sources for line in source.read_text().splitlines())
    imported = {words[1] for words in lines if words[:1] == ["from"] and words[2:3] == ["import"]}
    assert len(imported) > 500
    own = {module for module in imported if module.startswith("orchestra")}
    assert sorted(module for module in own if not is_in_the_tree(module)) == []
