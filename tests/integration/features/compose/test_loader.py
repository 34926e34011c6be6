"""Orchestra reads Compose projects as the real `docker compose config` does, and refuses the same ones."""

from pathlib import Path

import pytest

from scripts.comparisons.compose_compare import Invocation, compare
from tests.needs import needs
from tests.unit.features.compose.loading.projects import PROJECTS, REFUSED, Example

pytestmark = needs("docker-compose")


def on_disk(example: Example, folder: Path) -> Invocation:
    for name, data in example.files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
    return Invocation(folder.resolve(), **example.options)


@pytest.mark.parametrize("name", PROJECTS)
def test_the_model_is_that_of_docker_compose(name, tmp_path):
    comparison = compare(on_disk(PROJECTS[name], tmp_path))
    assert comparison.refusal == ""
    assert comparison.differences == []


def test_the_files_are_found_from_a_folder_below_them(tmp_path):
    below = on_disk(PROJECTS["overrides"], tmp_path).directory / "a" / "b"
    below.mkdir(parents=True)
    comparison = compare(Invocation(below), ("json",))
    assert (comparison.refusal, comparison.differences) == ("", [])


def test_a_difference_is_reported(tmp_path):
    # Only Orchestra reads a file that ends with an empty document.
    invocation = on_disk(Example({"compose.yaml": "services: {a: {image: a}}\n---\n"}), tmp_path)
    (difference,) = compare(invocation).differences
    assert difference.startswith("only Docker Compose refuses it")


@pytest.mark.exhaustive
@pytest.mark.parametrize(("example", "message"), REFUSED, ids=range(len(REFUSED)))
def test_docker_compose_refuses_it_too(example, message, tmp_path):
    comparison = compare(on_disk(example, tmp_path))
    assert comparison.refusal, message
    assert comparison.differences == []
