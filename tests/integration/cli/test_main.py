"""The command line as a process: its streams, its locale, its signals and what it imports."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra.objects.manifests import load_documents
from orchestra.pb import core
from tests.waiting import DEADLINE_SECONDS


def orchestra(*words: str, **more: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "orchestra.cli.main", *words],
        capture_output=True, text=True, timeout=60, check=False, env={**os.environ, **more},
    )  # fmt: skip


def test_missing_master_is_reported_in_one_line(tmp_path: Path) -> None:
    answer = orchestra("get", "pods", "-s", "127.0.0.1:1", ORCHESTRA_CONFIG=str(tmp_path / "none"))
    assert (answer.returncode, answer.stdout) == (1, "")
    assert answer.stderr.startswith("error: cannot reach the master at 127.0.0.1:1")
    assert answer.stderr.count("\n") == 1
    # 1 means that there are differences.
    manifest = tmp_path / "a.yaml"
    manifest.write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
    answer = orchestra(
        "diff", "-f", str(manifest), "-s", "127.0.0.1:1", ORCHESTRA_CONFIG=str(tmp_path / "none")
    )
    assert (answer.returncode, answer.stdout) == (2, "")
    assert answer.stderr.startswith("error: cannot reach the master")
    told = orchestra("get", "pods", "-s", "127.0.0.1:1", "-v", ORCHESTRA_CONFIG=str(tmp_path / "none"))
    assert "Traceback" in told.stderr


def test_missing_default_server_explains_how_to_name_one(tmp_path: Path) -> None:
    code = (
        "import io; from orchestra.base.errors import Unavailable; from orchestra.cli.main import parse_command_line\n"
        "for words in (['get', 'pods'], ['get', 'pods', '-s', '127.0.0.1:1']):\n"
        "    print(parse_command_line(words).session.error_lines(Unavailable('cannot reach the master')))"
    )
    environment = {name: value for name, value in os.environ.items() if name != "ORCHESTRA_SERVER"}
    answer = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60,
        env={**environment, "ORCHESTRA_CONFIG": str(tmp_path / "none")},
    )  # fmt: skip
    unnamed, named = answer.stdout.splitlines()
    assert 0 < unnamed.index("orchestra up -d") < unnamed.index("ORCHESTRA_SERVER")
    assert named == "['error: cannot reach the master']"


def test_closed_pipe_is_silent(tmp_path: Path) -> None:
    process = subprocess.Popen(
        [sys.executable, "-m", "orchestra.cli.main", "explain", "pod", "--recursive"],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, env={**os.environ, "PYTHONUNBUFFERED": "1"},
    )  # fmt: skip
    assert process.stdout is not None
    assert process.stderr is not None
    process.stdout.close()
    assert process.stderr.read() == b""
    process.stderr.close()
    assert process.wait(DEADLINE_SECONDS) == 141


def test_full_disk_is_reported_in_one_line() -> None:
    for words in (["explain", "pod", "--recursive"], ["--help"]):
        with open("/dev/full", "w") as full:
            answer = subprocess.run(
                [sys.executable, "-m", "orchestra.cli.main", *words],
                stdout=full, stderr=subprocess.PIPE, text=True, timeout=60, check=False,
            )  # fmt: skip
        assert (answer.returncode, answer.stderr) == (
            1, "error: cannot write to standard output: No space left on device\n"
        )  # fmt: skip


def test_closed_output_is_ignored() -> None:
    command = [sys.executable, "-m", "orchestra.cli.main", "explain", "pods"]
    answer = subprocess.run(
        ["sh", "-c", '"$@" >&-', "sh", *command], capture_output=True, text=True, timeout=60, check=False
    )
    assert (answer.returncode, answer.stdout, answer.stderr) == (0, "", "")


def test_closed_input_is_reported(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "orchestra.cli.main", "apply", "-f", "-"]
    answer = subprocess.run(
        ["sh", "-c", '"$@" <&-', "sh", *command], capture_output=True, text=True, timeout=60, check=False,
        env={**os.environ, "ORCHESTRA_CONFIG": str(tmp_path / "none")},
    )  # fmt: skip
    assert (answer.returncode, answer.stdout) == (2, "")
    assert answer.stderr.startswith("error: cannot read standard input: it is closed")


def test_arguments_that_are_not_utf_8_are_shown() -> None:
    answer = subprocess.run(
        [sys.executable, "-m", "orchestra.cli.main", "run", "a", "--dry-run=client", "--", b"caf\xe9"],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert (answer.returncode, answer.stdout) == (2, "")
    assert answer.stderr.startswith("error: not text in UTF-8: b'caf\\xe9'")


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        (["up", "--port=99999"], 2, "error: --port must be between 0 (any that is free) and 65535"),
        (
            ["agent", "--name=x", "--master=somewhere"],
            2,
            'error: "somewhere" is not an address: give HOST:PORT',
        ),
        (["agent", "--name=Pi_Kitchen"], 2, 'error: the node name "Pi_Kitchen" is not valid'),
        (
            ["agent", "--name=x", "--host-network=namespace"],
            2,
            "error: --host-network=namespace is for nodes",
        ),
    ],
)
def test_processes_refuse_impossible_settings(words: list[str], code: int, said: str) -> None:
    answer = orchestra(*words)
    assert answer.returncode == code
    assert answer.stderr.startswith(said)
    assert answer.stderr.count("\n") == 1


def test_up_refuses_a_port_that_is_taken(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        answer = orchestra("up", f"--port={port}", TMPDIR=str(tmp_path))
    assert answer.returncode == 1
    assert answer.stderr == f"error: port {port} on 127.0.0.1 is taken: use another --port, or leave it out\n"
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("form", ["yaml", "json"])
def test_output_is_utf_8_in_every_locale(tmp_path: Path, form: str) -> None:
    # Without its workarounds for the locale C, Python reads and writes ASCII there.
    another = {
        "LC_ALL": "C",
        "PYTHONCOERCECLOCALE": "0",
        "PYTHONUTF8": "0",
        "ORCHESTRA_CONFIG": str(tmp_path / "none"),
    }
    begin = "from orchestra.cli.entry import main; raise SystemExit(main())"
    (tmp_path / "größe.txt").write_text("世界", encoding="utf-8")
    line = [
        "create", "configmap", "a", "--from-literal=a=é世界", f"--from-file=b={tmp_path}/größe.txt",
        "--dry-run=client", "-o", form,
    ]  # fmt: skip
    answer = subprocess.run(
        [sys.executable, "-c", begin, *line],
        capture_output=True,
        timeout=60,
        check=False,
        env={**os.environ, **another},
    )
    assert answer.returncode == 0, answer.stderr
    (found,) = load_documents(answer.stdout, "answer").objects
    assert isinstance(found.obj, core.ConfigMap)
    assert dict(found.obj.data) == {"a": "é世界", "b": "世界"}


def test_agent_does_not_import_printers() -> None:
    code = (
        "import sys; from orchestra.cli.main import parse_command_line; parse_command_line(['agent', '--name', 'x']);"
        "print([m for m in sys.modules if m == 'yaml' or m.startswith(('orchestra.cli.printing', "
        "'orchestra.objects.printers', 'orchestra.store', 'orchestra.apiserver', 'orchestra.informers', "
        "'orchestra.objects.manifests'))])"
    )
    answer = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60
    )
    assert answer.stdout == "[]\n"


def test_ctrl_c_during_the_first_imports_is_quiet() -> None:
    code = (
        "import signal, sys; import orchestra.cli.entry;"
        "assert 'asyncio' not in sys.modules; signal.raise_signal(signal.SIGINT)"
    )
    answer = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False
    )
    assert (answer.returncode, answer.stderr) == (-signal.SIGINT, "")
