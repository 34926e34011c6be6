"""Every command and every flag of the last release is understood, in each way it could be written."""

from orchestra.cli.flags import GLOBAL_FLAGS, parse
from orchestra.cli.main import find_command
from tests.released.versions import LAST_RELEASE, RELEASED

# Each has an upgrade step in the changelog.
WITHDRAWN = ("master | --processes=",)


def test_every_line_is_understood() -> None:
    """A line of the file: the words of a command, then a flag in the forms it takes."""
    lines = (RELEASED / LAST_RELEASE / "flags.txt").read_text().splitlines()
    assert len(lines) > 300
    for line in lines:
        if line.startswith(WITHDRAWN):
            continue
        words, *forms = line.split(" | ")
        command, rest = find_command(words.split())
        assert command.name == words
        # `compose exec` and `compose run` get a separator before the container's command.
        assert rest in ([], ["--"])
        for form in forms:
            parsed = parse((*command.flags, *GLOBAL_FLAGS), form.split(" "))
            assert (len(parsed.given_flags), parsed.arguments) == (1, []), f"{words} {form}"
