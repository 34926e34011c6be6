"""A cluster that starts on the data of 0.6.0 keeps serving what it served, until its owner closes that."""

import re
from pathlib import Path

import pytest

from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL
from scripts.harness.released_code import running_code_of
from tests.integration.exposure import applications
from tests.integration.exposure.attempts import Attempt, wait_for_answers
from tests.integration.exposure.scene import MASTER_FLAGS, NEIGHBOUR, NODES, STRANGER, Scene, new_scene
from tests.integration.exposure.survey import Claim, agreed_survey
from tests.integration.features.vpn.clients import cluster_ip, command
from tests.integration.netns_cluster import until
from tests.needs import needs, needs_sites
from tests.released.versions import old_code

pytestmark = [needs_sites, needs("haproxy"), pytest.mark.timeout(900)]

# The last release that kept nothing private.
VERSION = "0.6.0"


def inheritance_warning(scene: Scene) -> str:
    """Returns the output of `status` from its warning about the upgrade on, or ""."""
    return command(scene, "status").out.partition("only because it was before the upgrade")[2]


def test_what_was_open_stays_open_until_the_owner_closes_it(tmp_path: Path) -> None:
    with new_scene(tmp_path) as scene:
        with running_code_of(old_code(VERSION)):
            scene.up(["vm"], NODES, *MASTER_FLAGS)
            applications.apply(
                scene,
                applications.daemon_set("early", 9001),
                applications.node_port("early", 30001),
                applications.route("public", "early.example.org"),
                applications.route("private", "early.home.arpa"),
                applications.route("kept", "kept.home.arpa"),
            )
            applications.push_server(scene)
            applications.compose_up(scene, "home", files=applications.compose_service(8001, "pi"))
            service_address = cluster_ip(scene, "early")
        vm = scene.network.address("vm")
        # A new cluster would serve these too.
        public = {
            Attempt(STRANGER, vm, "TCP", 80, "early.example.org"),
            Attempt(STRANGER, vm, "TCP", 30001),
            Attempt(STRANGER, vm, "UDP", 9001),
        }
        kept = Attempt(STRANGER, vm, "TCP", 80, "kept.home.arpa")
        inherited = {
            Attempt(STRANGER, vm, "TCP", 80, "early.home.arpa"),
            Attempt(STRANGER, vm, "TCP", 8001),
            Attempt(STRANGER, scene.addresses("vm")[1], "UDP", 8001),
            Attempt(NEIGHBOUR, service_address, "TCP", 80),
        }
        served = {*public, kept, *inherited}
        wait_for_answers(scene.network, served)

        for node in NODES:
            scene.cut_power(node)
        scene.up(["vm"], NODES, *MASTER_FLAGS)
        wait_for_answers(scene.network, served)
        # A new object inherits nothing.
        applications.apply(scene, applications.route("late", "late.home.arpa"))
        until(
            lambda: scene.read("nodes")["items"],
            lambda nodes: all(PUBLIC_ADDRESS_LABEL in it["metadata"]["labels"] for it in nodes),
        )
        survey = agreed_survey(scene)
        assert served <= set(survey.having(Claim.ANSWERS))
        assert survey.claims[kept._replace(host="late.home.arpa")] is Claim.CLOSED

        scene.cli("exposure", "public", "ingress/kept")
        warning = until(
            lambda: inheritance_warning(scene), lambda text: text and "kept.home.arpa" not in text
        )
        assert "early.home.arpa" in warning
        assert "port 8001 (service/files-ports in home)" in warning
        assert "early.example.org" not in warning
        assert re.search(r"`orchestra exposure close-inherited( --server=\S+)?`", warning)

        scene.cli("exposure", "close-inherited")
        survey = agreed_survey(scene)
        assert {*public, kept} <= set(survey.having(Claim.ANSWERS))
        assert inherited <= set(survey.having(Claim.CLOSED))
        until(lambda: not inheritance_warning(scene))
