"""What init systems are told, and what is made of their answers."""

from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.cli.verbs.service import program_path_for_service
from orchestra.hosts.services.definitions import (
    check_program_path,
    cron_file,
    openrc_script,
    program_in,
    systemd_unit,
)
from orchestra.hosts.services.init_systems import detect_service
from orchestra.hosts.services.layout import ROLES, ServiceLayout
from orchestra.hosts.services.supervisor import next_restart_delay
from orchestra.hosts.services.systemd import status_of

EXAMPLES = Path(__file__).resolve().parents[4] / "examples"


@pytest.mark.parametrize("role", ROLES)
def test_the_examples_are_what_install_writes(role: str) -> None:
    layout = ServiceLayout(role)
    assert (EXAMPLES / layout.unit.name).read_text() == systemd_unit(layout, "/usr/local/bin/orchestra")


def test_the_program_is_read_back() -> None:
    program = "/home/jörg/0.4.0+a1/bin/orchestra"
    check_program_path(program)
    for text_of in (cron_file, openrc_script):
        assert program_in(text_of(ServiceLayout("agent"), program)) == program


@pytest.mark.parametrize("program", ["orchestra", "/a b", "/a%n", "/a\n", "/$a", "/a;b", "/a'", "/\udcff"])
def test_a_path_that_would_be_interpreted_is_refused(program: str) -> None:
    with pytest.raises(OrchestraError, match="make a link"):
        check_program_path(program)


def test_a_release_installs_the_link_that_upgrades_move(tmp_path: Path) -> None:
    program = f"{tmp_path}/releases/1/bin/orchestra"
    assert program_path_for_service(program) == program
    (tmp_path / "current").symlink_to("releases/1")
    assert program_path_for_service(program) == f"{tmp_path}/current/bin/orchestra"


@pytest.mark.parametrize(
    ("sign", "folder"),
    [("run/systemd/system", "system"), ("run/openrc/softlevel", "init.d"), ("etc/systemd/system", "cron.d")],
)
def test_the_init_system_that_has_booted_counts(tmp_path: Path, sign: str, folder: str) -> None:
    (tmp_path / sign).mkdir(parents=True)
    assert detect_service(ServiceLayout("agent", tmp_path)).definition_path.parent.name == folder


@pytest.mark.parametrize(
    ("state", "detail", "pid", "text"),
    [
        ("active", "running", 7, "running as process 7, serving, restarts: 2"),
        ("activating", "start", 0, "starting"),
        ("activating", "auto-restart", 0, "about to start again: it has ended (watchdog)"),
        ("failed", "failed", 0, "stopped"),
    ],
)
def test_the_status_of_a_unit(state: str, detail: str, pid: int, text: str) -> None:
    unit = {"MainPID": "7", "StatusText": "serving", "Result": "watchdog", "NRestarts": "2"}
    assert status_of({**unit, "ActiveState": state, "SubState": detail}) == (pid, text)


@pytest.mark.parametrize(("last", "ran", "pause"), [(0, 1, 0.25), (1, 1, 2), (8, 1, 10), (10, 30, 0.25)])
def test_pauses_double_until_a_run_is_steady(last: float, ran: float, pause: float) -> None:
    assert next_restart_delay(last, ran) == pause
