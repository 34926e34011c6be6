"""Builds wheels of this checkout, and installs them as a user would."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from importlib.metadata import distributions
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
EXAMPLES = ROOT / "examples" / "clients"
EXTERNAL_TOOLS = ROOT / "tests" / "external_tools"
CLIENT_PACKAGE = "scripts/client_package"

# It is a module of its own, which tests/external_tools does not need.
_PROTOC_GEN_GO_GRPC_VERSION = "v1.6.2"
# The modules that a gRPC client in Go is compiled from.
_GO_MODULES = r"google\.golang\.org/(?:grpc|protobuf|genproto/googleapis/rpc)|golang\.org/x/(?:net|sys|text)"

_MISSPELLED = """\
from orchestra.client import Client, SyncClient
from orchestra.objects.kinds import POD

async def show(client: Client) -> None:
    print((await client.get(POD, "default", "web")).status.phaze)

for pod in SyncClient().list(POD):
    print(pod.status.phaze)
    print(pod.spec.containers[0].imag)
"""


def run(*words: str | Path, at: Path, code: int = 0, **variables: str) -> str:
    """Runs a program that exits with `code`, and returns its standard output."""
    # pip reads 0 as "do not compile". Unlike the flag, the variable also reaches the environment of the build.
    environment = {**os.environ, "PIP_COMPILE": "0", **variables}
    done = subprocess.run(words, cwd=at, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def copy_checkout(target: Path) -> None:
    names = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", at=ROOT).split("\0")
    for name in filter(None, names):
        if (ROOT / name).is_file() and not name.startswith("tests/"):
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, target / name)


def build_wheel(folder: Path, project: str) -> Path:
    """Builds the project in this subfolder of a fresh checkout, which is gone afterwards."""
    copy_checkout(folder / "source")
    run(sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", f"./source/{project}", at=folder)
    shutil.rmtree(folder / "source")
    (wheel,) = folder.glob("*.whl")
    return wheel


def pin_go_modules(recipe: str) -> str:
    """Returns the manual's commands with the versions of tests/external_tools in place of the latest ones."""
    versions = dict(re.findall(rf"({_GO_MODULES}) (v\S+)", (EXTERNAL_TOOLS / "go.mod").read_text()))
    requirements = " ".join(f"-require={module}@{version}" for module, version in versions.items())
    for latest, pinned in {
        "protoc-gen-go@latest": f"protoc-gen-go@{versions['google.golang.org/protobuf']}",
        "protoc-gen-go-grpc@latest": f"protoc-gen-go-grpc@{_PROTOC_GEN_GO_GRPC_VERSION}",
        "go mod tidy": f"go mod edit {requirements}; go mod tidy",
    }.items():
        assert latest in recipe
        recipe = recipe.replace(latest, pinned)
    return recipe


class Environment:
    """A new virtual environment without any package."""

    def __init__(self, folder: Path) -> None:
        run(sys.executable, "-m", "venv", "--without-pip", folder, at=folder.parent)
        self.folder = folder
        self.python = folder / "bin" / "python"
        self.packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))

    def pip(self, *words: str | Path) -> str:
        pip = sys.executable, "-m", "pip", "--python", self.python, "--disable-pip-version-check"
        return run(*pip, *words, at=self.folder)

    def install_pinned(self, *words: str | Path) -> None:
        """Like `pip install`, with the versions of the libraries that the tests themselves run with."""
        pins = {each.name: each.version for each in distributions() if each.name != "orchestra-cluster"}
        constraints = self.folder / "constraints.txt"
        constraints.write_text("".join(f"{name}=={version}\n" for name, version in pins.items()))
        self.pip("install", "--constraint", constraints, *words)

    def run(self, *words: str | Path, **variables: str) -> str:
        return run(self.python, *words, at=self.folder, **variables)


def check_types_and_protos(environment: Environment, project: Path) -> None:
    """In a user's project, mypy passes the examples and reports misspelled fields, and the protos can be copied."""
    names = [Path(shutil.copy(example, project)).name for example in EXAMPLES.glob("*.py")]
    (project / "misspelled.py").write_text(_MISSPELLED)
    mypy = sys.executable, "-m", "mypy", "--strict", "--python-executable", environment.python
    report = run(*mypy, "--no-error-summary", "misspelled.py", *names, at=project, code=1)
    assert [line.partition(";")[0].partition("  [")[0] for line in report.splitlines()] == [
        'misspelled.py:5: error: "PodStatus" has no attribute "phaze"',
        'misspelled.py:8: error: "PodStatus" has no attribute "phaze"',
        'misspelled.py:9: error: "Container" has no attribute "imag"',
    ], report

    def protos(folder: Path) -> dict[Path, bytes]:
        return {file.relative_to(folder): file.read_bytes() for file in folder.glob("protos/**/*.proto")}

    run(environment.python, "-m", "orchestra.client.protos", "protos", at=project)
    assert protos(project) == protos(ROOT) != {}
