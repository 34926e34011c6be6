"""The distribution orchestra-client, the manual's recipes and examples/clients, against a secure cluster.

One file has them all, so that they share a wheel and a cluster.
"""

import asyncio
import json
import os
import re
import shutil
import ssl
import sys
import tomllib
import zipfile
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from email import message_from_bytes
from importlib.metadata import requires
from pathlib import Path

import grimp
import pytest
import pytest_asyncio
from packaging.requirements import Requirement

from orchestra.client import Client
from orchestra.objects.kinds import LEASE, POD
from orchestra.pb import apps, core, rbac
from orchestra_agent.network.kernel import netns
from tests.integration.client.installations import (
    CLIENT_PACKAGE,
    EXAMPLES,
    EXTERNAL_TOOLS,
    ROOT,
    Environment,
    build_wheel,
    check_types_and_protos,
    pin_go_modules,
    run,
)
from tests.integration.clusters import cluster_of, until_objects
from tests.integration.fleet.wheels import wheel_of
from tests.needs import needs, needs_root
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = pytest.mark.online
with_cluster = pytest.mark.asyncio(loop_scope="module")

MANUAL = (ROOT / "docs/how-to/clients.md").read_text()
PRINTS_LOCATION = "import orchestra.client.contexts as module; print(module.__file__)"
# The distribution of each top-level module that the client may import. typing_extensions is only for type checkers.
LIBRARIES = {"grpc": "grpcio", "google": "protobuf", "yaml": "pyyaml", "h11": "h11"}
WEB = "import http.server as h, os; print('started', flush=True); h.test(h.SimpleHTTPRequestHandler, port=int(os.environ['PORT']))"


def commands_below(heading: str) -> str:
    """Returns the first block of commands below a heading of the manual."""
    return re.search(r"(?m)(^    \S.*\n)+", MANUAL.split(f"# {heading}\n")[1])[0]


@pytest.fixture(scope="module")
def internet() -> Iterator[int]:
    """The network namespace in which packages can be fetched, which `client` leaves."""
    namespace = netns.open_current()
    yield namespace
    os.close(namespace)


def online(internet: int) -> AbstractContextManager[None]:
    """Returns to the machine's network for a `with` block. Only root can have left it."""
    return netns.entered(internet) if os.geteuid() == 0 else nullcontext()


@pytest.fixture(scope="module")
def wheel(internet: int, tmp_path_factory: pytest.TempPathFactory) -> Path:
    with online(internet):
        return build_wheel(tmp_path_factory.mktemp("wheel"), CLIENT_PACKAGE)


@pytest.fixture(scope="module")
def installed(internet: int, wheel: Path) -> Environment:
    environment = Environment(wheel.parent / "venv")
    with online(internet):
        environment.install_pinned(wheel)
    return environment


def requirements_of(wheel: Path) -> list[Requirement]:
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (each for each in archive.namelist() if each.endswith("/METADATA"))
        return list(map(Requirement, message_from_bytes(archive.read(name)).get_all("Requires-Dist")))


def imports_from(graph: grimp.ImportGraph, *roots: str) -> set[str]:
    """Returns all modules that these may import, lazily too, with their packages."""
    found: set[str] = set()
    pending = set(roots)
    while pending:
        module = pending.pop()
        found.add(module)
        package = module.rpartition(".")[0] or module
        pending |= {package, *graph.find_modules_directly_imported_by(module)} - found
    return found


def test_the_wheel_has_all_that_the_client_imports(wheel: Path) -> None:
    graph = grimp.build_graph("orchestra", include_external_packages=True, cache_dir=None)
    with zipfile.ZipFile(wheel) as archive:
        files = [name.partition("/")[2] for name in archive.namelist() if name.endswith(".py")]
    shipped = {name.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for name in files} - {""}
    assert {each for each in imports_from(graph, *shipped) if each.startswith("orchestra")} == shipped

    def libraries(*roots: str) -> set[str]:
        modules = {each.partition(".")[0] for each in imports_from(graph, *roots)}
        return modules - sys.stdlib_module_names - {"orchestra", "typing_extensions"}

    # Only a server follows this import.
    graph.remove_import(importer="orchestra.aio.rpc.engine", imported="orchestra.aio.rpc.native.server")
    assert libraries("orchestra.client") == LIBRARIES.keys()
    assert set(LIBRARIES.values()) <= {each.name for each in requirements_of(wheel) if not each.marker}
    # Validation works without RE2, as on macOS.
    validation = libraries(
        "orchestra.objects.manifests", *graph.find_descendants("orchestra.objects.strategies")
    )
    assert validation - LIBRARIES.keys() == {"cronsim", "cryptography", "re2"}


def test_both_distributions_allow_the_same_versions(wheel: Path) -> None:
    def allowed(requirements: list[Requirement], names: set[str]) -> set[tuple[str, object]]:
        return {(each.name, each.specifier) for each in requirements if each.name in names}

    own = requirements_of(wheel)
    product = [Requirement(line) for line in requires("orchestra-cluster") if "extra ==" not in line]
    shared = {each.name for each in own} & {each.name for each in product}
    assert allowed(own, shared) == allowed(product, shared)
    first, second = (
        tomllib.loads((ROOT / each / "pyproject.toml").read_text()) for each in (".", CLIENT_PACKAGE)
    )
    assert first["build-system"] == second["build-system"]


def test_a_project_gets_types_and_protos(installed: Environment, tmp_path: Path) -> None:
    assert len(installed.pip("freeze").splitlines()) <= 10
    check_types_and_protos(installed, tmp_path)


def test_a_target_folder_needs_no_pth_file(wheel: Path, tmp_path: Path) -> None:
    environment = Environment(tmp_path / "venv")
    environment.pip("install", "--no-deps", "--target", tmp_path / "target", wheel)
    # The application has a package `cli` too, an import hook like those of tracing libraries, and a legacy one.
    (tmp_path / "target" / "cli").mkdir()
    hooks = (
        "import sys; from types import SimpleNamespace as Hook; from importlib.machinery import PathFinder; "
        "sys.meta_path[:0] = Hook(find_spec=PathFinder.find_spec), Hook(find_module=lambda *_: None); "
    )
    location = environment.run("-c", hooks + PRINTS_LOCATION, PYTHONPATH=str(tmp_path / "target"))
    assert location.startswith(str(tmp_path / "target"))


def test_either_distribution_can_be_removed_beside_the_other(wheel: Path, tmp_path: Path) -> None:
    environment = Environment(tmp_path / "venv")
    product = wheel_of(tmp_path, "9.1")
    of_product = f"{environment.packages}/orchestra/client/contexts.py\n"
    environment.pip("install", "--no-deps", wheel)
    environment.pip("install", "--no-deps", product)
    assert environment.run("-c", PRINTS_LOCATION) == of_product
    environment.pip("uninstall", "--yes", "orchestra-client")
    assert environment.run("-c", PRINTS_LOCATION) == of_product
    environment.pip("install", "--no-deps", wheel)
    assert environment.run("-c", PRINTS_LOCATION) == of_product
    environment.pip("uninstall", "--yes", "orchestra-cluster")
    assert "/orchestra_client_files/" in environment.run("-c", PRINTS_LOCATION)


@pytest.mark.parametrize("mechanism", ["path", "import hook"])
def test_an_editable_product_is_preferred(wheel: Path, tmp_path: Path, mechanism: str) -> None:
    environment = Environment(tmp_path / "venv")
    shutil.unpack_archive(wheel, environment.packages, "zip")
    hook = (
        "import sys, types; from importlib.machinery import PathFinder; sys.meta_path.append(types.SimpleNamespace("
        f"find_spec=lambda name, *_, find=PathFinder.find_spec: find(name, ['{ROOT}']) if name == 'orchestra' else None))"
    )
    (environment.packages / "product.pth").write_text(str(ROOT) if mechanism == "path" else hook)
    assert environment.run("-c", PRINTS_LOCATION) == f"{ROOT}/orchestra/client/contexts.py\n"
    assert "cluster-info" in environment.run("-m", "orchestra", "--help")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(internet: int, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Client]:
    """The owner's client of a default cluster with the pod `web`. Programs find it by ORCHESTRA_SERVER."""
    if os.geteuid() != 0:
        pytest.skip(needs_root.kwargs["reason"])
    # The runner gives an `online` file no network namespace. This process stays in one from here on.
    with netns.entered(None), pytest.MonkeyPatch.context() as patch:
        async with cluster_of(1) as (cluster, client):
            patch.setenv("ORCHESTRA_SERVER", cluster.server)
            patch.setenv("ORCHESTRA_CONFIG", os.devnull)
            container = {
                "name": "web",
                "command": ["python3", "-c", WEB],
                "ports": [{"containerPort": 8080}],
                "readinessProbe": {"handler": {"tcpSocket": {"port": {"intVal": 8080}}}, "periodSeconds": 1},
            }
            metadata = {"name": "web", "namespace": "default"}
            await client.create(core.Pod(metadata=metadata, spec={"containers": [container]}))
            await until_objects(
                client,
                POD,
                "default",
                lambda pods: any(each.ready for each in pods["default/web"].status.containerStatuses),
            )
            yield client


@pytest.fixture(scope="module")
def credentials(client: Client, tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The variables that the manual's commands set."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    folder = tmp_path_factory.mktemp("credentials")
    printed = run("sh", "-ec", commands_below("Credentials") + "env", at=folder, PATH=path)
    return dict(re.findall(r"(?m)^(ORCHESTRA_(?:TOKEN|CA_FILE|SERVER))=(.+)", printed))


@asynccontextmanager
async def started(*words: str | Path, **variables: str) -> AsyncIterator[Process]:
    process = await asyncio.create_subprocess_exec(*words, stdout=PIPE, env={**os.environ, **variables})
    try:
        async with asyncio.timeout(DEADLINE_SECONDS):
            yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def line_of(process: Process) -> str:
    return (await process.stdout.readline()).decode().strip()


def test_the_whole_client_works_with_a_saved_context(
    installed: Environment, client: Client, tmp_path: Path
) -> None:
    create = sys.executable, "-m", "orchestra", "user", "create", "ada", "--groups=system:masters"
    (tmp_path / "config.yaml").write_text(run(*create, at=tmp_path))
    program = Path(__file__).with_name("client_only_program.py")
    printed = installed.run(program, ORCHESTRA_CONFIG=str(tmp_path / "config.yaml"))
    assert printed.split() == ["metadata.name", "ADDED", "inside", "started", "200", "ada", "hello"]


@with_cluster
async def test_a_pod_uses_its_service_account(installed: Environment, client: Client) -> None:
    metadata = {"name": "lister", "namespace": "default"}
    await client.create(core.ServiceAccount(metadata=metadata))
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"}
    subject = {"kind": "ServiceAccount", **metadata}
    await client.create(rbac.RoleBinding(metadata=metadata, roleRef=role, subjects=[subject]))
    container = {
        "name": "c",
        "command": ["/tmp/venv/bin/python", "-c", (EXAMPLES / "list_pods.py").read_text()],
        "volumeMounts": [{"name": "venv", "mountPath": "/tmp/venv"}],
    }
    volume = {"name": "venv", "volumeSource": {"hostPath": {"path": str(installed.folder)}}}
    spec = {
        "containers": [container],
        "volumes": [volume],
        "serviceAccountName": "lister",
        "restartPolicy": "Never",
    }
    await client.create(core.Pod(metadata=metadata, spec=spec))
    await until_objects(
        client, POD, "default", lambda pods: pods["default/lister"].status.phase in ("Succeeded", "Failed")
    )
    assert b"web Running " in b"".join([data async for data in client.logs("default", "lister")])


def test_list_pods_in_python(installed: Environment, credentials: dict[str, str]) -> None:
    example = EXAMPLES / "list_pods.py"
    assert example.read_text().split('"""\n\n')[1] in MANUAL
    assert "web Running " in installed.run(example)
    assert "web Running " in installed.run(example, **credentials)


@needs("curl")
@with_cluster
async def test_the_job_service(installed: Environment, credentials: dict[str, str], tmp_path: Path) -> None:
    async with started(installed.python, EXAMPLES / "job_service.py", "0", **credentials) as service:
        url = (await line_of(service)).split()[-1]
        curl = "curl", "--silent", "--noproxy", "*", "--max-time", str(DEADLINE_SECONDS), "--request", "POST"
        assert re.fullmatch(r"step 1\nstep 2\nstep 3\nreport-\w+: Complete\n", run(*curl, url, at=tmp_path))


@with_cluster
async def test_the_controller(installed: Environment, client: Client, credentials: dict[str, str]) -> None:
    labels = {"app": "shop"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "command": ["true"]}]}}
    metadata = {"name": "shop", "namespace": "default", "labels": {"protect": "yes"}}
    spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
    await client.create(apps.Deployment(metadata=metadata, spec=spec))
    async with started(installed.python, EXAMPLES / "controller.py", **credentials) as controller:
        assert await line_of(controller) == "shop is protected"
        budget = await client.get("pdb", "default", "shop")
        assert (dict(budget.spec.selector.matchLabels), budget.spec.maxUnavailable.intVal) == (labels, 1)
        await client.patch("deployments", "default", "shop", {"metadata": {"labels": {"protect": None}}})
        await until(lambda: client.list("pdb", "default"), lambda budgets: not budgets)


@with_cluster
async def test_the_controller_retries_after_an_error(
    installed: Environment, credentials: dict[str, str]
) -> None:
    refused = credentials | {"ORCHESTRA_TOKEN": "wrong"}
    async with started(installed.python, EXAMPLES / "controller.py", **refused) as controller:
        for _ in range(2):
            assert (await line_of(controller)).startswith("cannot watch Deployments: ")


@with_cluster
async def test_leader_election(installed: Environment, client: Client, credentials: dict[str, str]) -> None:
    async def holder() -> str:
        return (await client.get(LEASE, "default", "example-leader")).spec.holderIdentity

    candidate = installed.python, EXAMPLES / "leader_election.py"
    # A script's background jobs ignore SIGINT.
    async with started("sh", "-c", 'trap "" INT; exec "$@"', "sh", *candidate, **credentials) as first:
        assert [await line_of(first), await line_of(first)] == ["waiting for the Lease", "working"]
        leader = await holder()
        async with started(*candidate, **credentials) as second:
            assert await line_of(second) == "waiting for the Lease"
            assert await holder() == leader
            first.terminate()
            assert await first.wait() == 0
            assert await holder() != leader
            assert await line_of(second) == "working"
            assert await holder() not in (leader, "")

            # A leader stops its work when it finds another holder.
            await client.patch(LEASE, "default", "example-leader", {"spec": {"holderIdentity": "other"}})
            await until(lambda: line_of(second), lambda line: line == "waiting for the Lease")


@needs("go")
def test_the_recipe_for_go(
    internet: int, installed: Environment, credentials: dict[str, str], tmp_path: Path
) -> None:
    project = tmp_path / "project"
    project.mkdir()
    shutil.copy(EXAMPLES / "list_pods.go", project)
    # grpcio-tools contains protoc.
    (tmp_path / "protoc").write_text(f'#!/bin/sh\nexec {sys.executable} -m grpc_tools.protoc "$@"\n')
    (tmp_path / "protoc").chmod(0o755)
    variables = {
        "PATH": f"{tmp_path}:{installed.python.parent}:{os.environ['PATH']}",
        "GOPATH": str(tmp_path / "go"),
        "GOMODCACHE": run("go", "env", "GOMODCACHE", at=tmp_path).strip(),
        # With the flags of `./scripts/install`, Go's cache has most of the libraries compiled already.
        "GOFLAGS": "-buildvcs=false '-gcflags=all=-N -l -dwarf=false'",
        "CGO_ENABLED": "0",
    }
    recipe = pin_go_modules(commands_below("Go"))
    with online(internet):
        run("sh", "-ec", recipe + "go build orchestra.dev/pb/...", at=project, **variables)
    assert "web Running " in run("./list-pods", at=project, **credentials)
    run("./list-pods", at=project, code=1, **credentials | {"ORCHESTRA_TOKEN": "wrong"})


@needs("node")
def test_the_recipe_for_node(
    internet: int, installed: Environment, credentials: dict[str, str], tmp_path: Path
) -> None:
    def locked_versions(folder: Path) -> dict[str, str]:
        packages = json.loads((folder / "package-lock.json").read_text())["packages"]
        return {name: package["version"] for name, package in packages.items() if name}

    shutil.copy(EXAMPLES / "list_pods.cjs", tmp_path)
    # npm keeps the versions that a project already has.
    for name in ("package.json", "package-lock.json"):
        shutil.copy(EXTERNAL_TOOLS / "node" / name, tmp_path)
    variables = {
        "PATH": f"{installed.python.parent}:{os.environ['PATH']}",
        # Node.js ignores the machine's own certificate authorities unless it is told where they are.
        "NODE_EXTRA_CA_CERTS": os.environ.get("NODE_EXTRA_CA_CERTS")
        or ssl.get_default_verify_paths().cafile
        or "",
        "npm_config_prefix": str(tmp_path),
        "npm_config_audit": "false",
        "npm_config_ignore_scripts": "true",
    }
    with online(internet):
        run("sh", "-ec", commands_below("Node.js"), at=tmp_path, **variables)
    assert locked_versions(tmp_path) == locked_versions(EXTERNAL_TOOLS / "node")
    assert "web Running " in run("node", "list_pods.cjs", at=tmp_path, **credentials)
    run("node", "list_pods.cjs", at=tmp_path, code=1, **credentials | {"ORCHESTRA_TOKEN": "wrong"})
