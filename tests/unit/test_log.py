"""The text of log lines."""

from orchestra.base.log import _Formatter, get_logger


def test_an_error_without_a_message_is_logged_by_its_name(caplog):
    get_logger("master").warning("failed", first=TimeoutError(), second=OSError("no disk"), third="")
    line = _Formatter().format(caplog.records[-1])
    assert line.endswith(" W master: failed first=TimeoutError second='no disk' third=''")
