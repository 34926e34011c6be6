import io

from orchestra.hosts.fleet.progress import FleetProgress


class Terminal(io.StringIO):
    def isatty(self):
        return True


def shown(out):
    progress = FleetProgress(out)
    progress.begin(["a", "bb"])
    progress.show_step("a", "copying")
    progress.show_step("bb", "starting its agent")
    progress.show_note("a", "one\x1b[2J\ntwo")
    return out.getvalue()


def test_a_log_gets_a_line_for_each_step_and_no_control_characters():
    assert shown(io.StringIO()) == "a   copying\nbb  starting its agent\na   one [2J\na   two\n"


def test_a_terminal_keeps_one_line_for_each_host_below_the_notes(monkeypatch):
    monkeypatch.setenv("COLUMNS", "13")
    monkeypatch.setenv("LINES", "24")
    assert shown(Terminal()).endswith("\x1b[2F\x1b[Ja   one [2J\na   two\na   copying\nbb  starting\n")
