"""Installed from a source distribution, with the oldest packages that it allows, every program can be loaded."""

import re
import shutil
import sys
import zipfile
from importlib.metadata import requires
from pathlib import Path

import pytest

import orchestra
import orchestra.pb
from orchestra.hosts.fleet.bundles.source import running_source
from scripts.generators import page_libraries
from scripts.harness.own_network import own_network
from tests.integration.client.installations import (
    Environment,
    build_wheel,
    check_types_and_protos,
    copy_checkout,
    run,
)
from tests.integration.testing.projects import check_readme_test

pytestmark = pytest.mark.online

ROOT = Path(__file__).resolve().parents[2]
SDIST = "import sys, setuptools.build_meta as backend; backend.build_sdist(sys.argv[1])"
PROGRAMS = "import orchestra.client, orchestra.master.embedded_backend, orchestra.features.etcd_api.server, orchestra_agent.main"
_PRINTS_EXAMPLES_OF_RELEASE = """
from orchestra.base.examples import examples_folder
from orchestra.hosts.fleet.bundles.source import running_source
print(examples_folder(), *sorted(each.name for each in running_source().files if "/examples/" in each.name))
"""


def oldest() -> dict[str, str]:
    """The lowest version allowed of each package that the installed programs import."""
    needed = [line for line in requires("orchestra-cluster") or () if "extra ==" not in line]
    return dict(re.match(r"([\w-]+).*>=([\d.]+)", line).groups() for line in needed)


def test_generated_code_takes_every_version_that_is_allowed() -> None:
    """It refuses any that is older than what it says of itself."""
    allowed, generated = oldest(), Path(orchestra.pb.__path__[0])
    messages = "".join(path.read_text() for path in generated.glob("*_pb2.py"))
    services = "".join(path.read_text() for path in generated.glob("*_pb2_grpc.py"))
    assert set(re.findall(r"Protobuf Python Version: ([\d.]+)", messages)) == {allowed["protobuf"]}
    assert set(re.findall(r"GRPC_GENERATED_VERSION = '([\d.]+)'", services)) == {allowed["grpcio"]}
    # So the versions of grpcio's companions need not follow the generator's.
    assert not re.search(r"grpc_(health|reflection|status)", messages + services)


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(tmp_path_factory.mktemp("product"), ".")


@pytest.fixture(scope="module")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Environment:
    """An environment with only the wheel and pytest."""
    environment = Environment(tmp_path_factory.mktemp("installed") / "venv")
    environment.install_pinned(wheel, "pytest")
    return environment


def test_the_wheel_has_types_and_protos(installed: Environment, tmp_path: Path) -> None:
    check_types_and_protos(installed, tmp_path)


def test_the_readme_test_needs_only_the_wheel_and_pytest(installed: Environment, tmp_path: Path) -> None:
    with own_network():
        check_readme_test(tmp_path, python=installed.python)


@pytest.mark.exhaustive
def test_the_wheel_has_the_examples(wheel: Path, tmp_path: Path) -> None:
    shutil.unpack_archive(wheel, tmp_path / "site", "zip")

    def python(*words: str) -> str:
        return run(sys.executable, "-P", *words, at=tmp_path, PYTHONPATH=str(tmp_path / "site"))

    # A fleet installs the same examples from a wheel and from a checkout.
    release = python("-c", _PRINTS_EXAMPLES_OF_RELEASE).split()
    assert release[0] == str(tmp_path / "site/orchestra/examples")
    assert release[1:] == sorted(each.name for each in running_source().files if "/examples/" in each.name)
    assert "orchestra/examples/app/main.py" in release
    said = python("-m", "orchestra.cli.main", "create", "--dry-run=client", "-f", "examples/web.yaml")
    assert "deployment.apps/web created" in said


def page_libraries_of(wheel: Path) -> dict[str, bytes]:
    with zipfile.ZipFile(wheel) as archive:
        return {
            name: archive.read(name) for name in archive.namelist() if name.startswith(page_libraries.FOLDER)
        }


@pytest.mark.exhaustive
def test_without_the_registry_only_an_sdist_has_the_dashboard(tmp_path: Path) -> None:
    copy_checkout(tmp_path / "source")
    build = sys.executable, "-m", "pip", "wheel", "--verbose", "--no-deps", "--no-cache-dir"
    offline = {"npm_config_registry": (tmp_path / "no-registry").as_uri()}
    said = run("sh", "-c", '"$@" 2>&1', "sh", *build, "--wheel-dir=bare", "./source", at=tmp_path, **offline)
    assert "the dashboard will be missing: cannot fetch file:" in said
    assert page_libraries_of(*tmp_path.glob("bare/*.whl")) == {}

    run(sys.executable, "-m", "pip", "install", "--target=tools", "setuptools>=77", at=tmp_path)
    run(
        sys.executable, "-c", SDIST, str(tmp_path), at=tmp_path / "source", PYTHONPATH=str(tmp_path / "tools")
    )
    run(*build, "--wheel-dir=whole", *map(str, tmp_path.glob("*.tar.gz")), at=tmp_path, **offline)
    files = filter(Path.is_file, (ROOT / page_libraries.FOLDER).rglob("*"))
    expected = {each.relative_to(ROOT).as_posix(): each.read_bytes() for each in files}
    assert page_libraries_of(*tmp_path.glob("whole/*.whl")) == expected != {}


@pytest.mark.exhaustive
def test_the_oldest_packages_do(tmp_path: Path) -> None:
    copy_checkout(tmp_path / "source")
    run(sys.executable, "-m", "venv", "--without-pip", "installed", at=tmp_path)
    python = str(tmp_path / "installed" / "bin" / "python")
    pip = (
        sys.executable,
        "-m",
        "pip",
        "--python",
        python,
        "install",
        "--quiet",
        "--disable-pip-version-check",
    )
    pins = [
        f"{name}=={version}" for name, version in oldest().items() if name.startswith(("grpcio", "proto"))
    ]
    run(*pip, "setuptools>=77", f"grpcio-tools=={oldest()['grpcio']}", *pins, at=tmp_path)
    run(python, "-c", SDIST, str(tmp_path), at=tmp_path / "source")
    (archive,) = tmp_path.glob("*.tar.gz")
    run(*pip, str(archive), *pins, at=tmp_path)
    run(python, "-W", "error", "-c", PROGRAMS, at=tmp_path)
    said = run(str(tmp_path / "installed" / "bin" / "orchestra"), "version", "--client", at=tmp_path)
    assert said == f"Client Version: v{orchestra.__version__}\n"
    assert "examples/web.yaml" in run(python, "-m", "orchestra.cli.main", "examples", at=tmp_path)
