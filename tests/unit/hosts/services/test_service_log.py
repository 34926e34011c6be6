"""The log of a service without a journal."""

from pathlib import Path

from orchestra.hosts.services.layout import ServiceLayout
from orchestra.hosts.services.log_file import ServiceLog, last_lines


def test_it_is_bounded_and_read_across_both_files(tmp_path: Path) -> None:
    layout = ServiceLayout("agent", tmp_path)
    layout.log.parent.mkdir(parents=True)
    log = ServiceLog(layout, file_bytes=6)
    for number in range(10):
        log.write(b"%d\n" % number)
    assert [last_lines(layout, count) for count in (-1, 2, 0)] == ["6\n7\n8\n9\n", "8\n9\n", ""]


def test_it_says_what_could_not_be_written(tmp_path: Path) -> None:
    layout = ServiceLayout("agent", tmp_path)
    log = ServiceLog(layout)
    log.write(b"lost\n")
    layout.log.parent.mkdir(parents=True)
    log.write(b"one\n")
    log.write(b"two\n")
    assert last_lines(layout, -1).endswith(": 5 bytes of this log could not be written\none\ntwo\n")
