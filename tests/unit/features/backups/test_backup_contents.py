"""What the `snapshot` commands say of a backup's contents."""

import io
from types import SimpleNamespace

from orchestra.cli.session import Session
from orchestra.features.backups.commands.contents import print_contents
from orchestra.features.backups.control.backup_file.contents import Contents, Count


def test_a_tenants_path_cannot_control_the_terminal():
    paths = ["the path /srv/\x1b[2J"]
    contents = Contents(Count(0, 0, 0), Count(1, 3, 5), paths, {}, flaws=paths, left_out=paths, absent=paths)
    parsed = SimpleNamespace(options=SimpleNamespace(), arguments=[], trailing_arguments=None, given_flags=())
    said = io.StringIO()
    print_contents(Session(parsed, None, out=said, err=said), contents)
    assert said.getvalue().count("/srv/^[[2J") == 4
