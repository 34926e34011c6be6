"""Every key of the Compose model is compared with Docker in a scenario, or has a reason why it is not."""

import pytest
import yaml

from orchestra.features.compose.model import FileObject, Network, Service, Volume
from tests.integration.features.compose.beside_docker.scenarios import (
    HERE,
    read_known_differences,
    read_scenarios,
)

SECTIONS = {
    "services": Service,
    "networks": Network,
    "volumes": Volume,
    "secrets": FileObject,
    "configs": FileObject,
}


@pytest.mark.parametrize("section", SECTIONS)
def test_a_key_is_in_a_scenario_or_has_a_reason(section):
    projects = [
        yaml.safe_load(file.text)
        for scenario in read_scenarios()
        for name, file in scenario.files.items()
        if name.endswith("compose.yaml")
    ]
    compared = {
        key for project in projects for entry in project.get(section, {}).values() for key in entry or ()
    }
    untested = yaml.safe_load((HERE / "untested.yaml").read_text())[section]
    assert untested.keys() == SECTIONS[section].__annotations__.keys() - compared
    assert all(untested.values())


def test_each_known_difference_has_a_scenario_that_must_show_it():
    assert {each.seen_in for each in read_known_differences()} <= {each.name for each in read_scenarios()}
