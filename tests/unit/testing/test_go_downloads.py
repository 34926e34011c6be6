"""The check that no script takes a file out of a downloaded Go module."""

import pytest

from scripts.testing.go_downloads import offending_lines


@pytest.mark.parametrize(
    "line",
    [
        'source = _go(MODULE, "list", "-m", "-f={{.Dir}}", "k8s.io/kubernetes")',
        "go list -m -f '{{ .GoMod }}' example.org/module",
        'run("go", "list", "-m", "-json", module)',
        'json.loads(listed)["Dir"]',
        'run("go", "mod", "download", module)',
        "go mod vendor",
        'cp "$(go env GOMODCACHE)/example.org/module@v1/LICENSE" .',
        'Path.home() / "go" / "pkg" / "mod"',
        'curl "$GOPROXY/example.org/module/@v/v1.0.0.zip"',
    ],
)
def test_a_way_to_a_download_is_rejected(line):
    assert offending_lines(f"first\n{line}\n") == [2]


def test_building_and_asking_for_versions_are_allowed():
    assert offending_lines("go mod tidy\ngo build -o program .\ngo list -m -f '{{.GoVersion}}' all") == []
