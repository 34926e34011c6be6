"""Which kinds of nodes an image is built for, and what is said of the others."""

import pytest

from orchestra.features.registry.building.build import Recipe, build, build_and_check
from orchestra.features.registry.building.nodes import TargetNode, platforms_for, targets_for, warnings_of
from orchestra.features.registry.commands.registry_access import nodes_of
from orchestra.images.oci import labels
from orchestra.images.trees import BuildError, canonical_json, image_of, index_of
from orchestra.pb import core
from tests.unit.features.registry.sources import cluster, elf, folder, target


def plain(architecture):
    return image_of(canonical_json({"architecture": architecture, "rootfs": {}}), [])


async def test_each_kind_is_built_once_for_its_oldest_library():
    nodes = (
        await cluster(
            a="x86_64 3.13 glibc-2.41",
            b="x86_64 3.9 glibc-2.31",
            c="x86_64 3.13 glibc-2.5",
            d="x86_64 3.13 musl-1.2",
            old="x86_64",
            pi="armv8l 3.11 glibc-2.36",
        )()
    ).nodes
    kinds = [
        "x86_64",
        "x86_64 3.9 glibc-2.31",
        "x86_64 3.13 glibc-2.5",
        "x86_64 3.13 musl-1.2",
        "armv7l 3.11 glibc-2.36",
    ]
    assert targets_for(nodes, platforms_for(nodes, ())) == list(map(target, kinds))


def test_too_many_kinds_are_refused():
    nodes = [TargetNode("n", target(f"x86_64 3.{minor}")) for minor in range(17)]
    with pytest.raises(BuildError, match="17 kinds"):
        targets_for(nodes, platforms_for(nodes, ()))


def test_labels_that_no_agent_writes_count_as_absent():
    def node(architecture, found):
        return core.Node(metadata={"labels": found}, status={"nodeInfo": {"architecture": architecture}})

    nodes = [
        node("arm", {labels.VARIANT: "v6", labels.PYTHON: "3.11", labels.LIBC: "glibc-2.36"}),
        node("amd64", {labels.PYTHON: "--pre", labels.LIBC: "bionic"}),
        node("", {}),
    ]
    assert [each.target for each in nodes_of(nodes)] == [target("armv6l 3.11 glibc-2.36"), target("x86_64")]


@pytest.mark.parametrize(
    ("program", "warnings"),
    [
        (elf(183), ["warning: pc (linux/amd64) cannot run"]),
        (
            elf(243),
            ["warning: no node of the cluster can run this image: pc (linux/amd64); pi (linux/arm64); pi32"],
        ),
        (elf(183) + b"/lib/ld-linux-aarch64.so.1\0", ["warning: pc (", "warning: pi32 (linux/arm/v8 with"]),
        (elf(183) + b"/lib/ld-musl-aarch64.so.1\0", ["warning: no node"]),
        (b"#!/bin/sh\n", []),
    ],
)
async def test_the_nodes_that_cannot_run_a_program_are_named(tmp_path, place, program, warnings):
    nodes = cluster(pc="x86_64", pi="aarch64 3.11 glibc-2.36", pi32="armv8l 3.11 glibc-2.36")
    report = await build_and_check(Recipe(folder(tmp_path, {"a": program}) / "a", find_cluster=nodes), place)
    assert [said[: len(start)] for said, start in zip(report.warnings, warnings, strict=True)] == warnings


async def test_an_archive_is_checked_by_its_config():
    nodes = [
        TargetNode("pc", target("x86_64")),
        TargetNode("pi", target("aarch64")),
        TargetNode("bare", target("x86_64"), False),
    ]
    first, second = await warnings_of(plain("amd64"), nodes)
    assert ("pi (linux/arm64)" in first, "bare (no namespaces" in second) == (True, True)


async def test_a_base_serves_the_nodes_that_it_has_an_image_for(tmp_path, place):
    base = index_of([plain(each).with_target(target(each)) for each in ("amd64", "arm64", "s390x")])
    recipe = Recipe(folder(tmp_path, {"main.py": ""}), base=base)
    report = await build_and_check(
        recipe._replace(find_cluster=cluster(a="x86_64", b="aarch64", c="riscv64")), place
    )
    assert list(map(str, report.targets)) == ["linux/amd64", "linux/arm64"]
    assert "c (linux/riscv64) cannot run" in report.warnings[0]
    with pytest.raises(BuildError, match=r"for no node \(c\)"):
        await build(recipe._replace(find_cluster=cluster(c="riscv64")), place)


@pytest.mark.parametrize(
    "chosen", [{"builder": "none"}, {"command": ["./a"]}, {"python": "3.12"}, {"included": ["main.py"]}]
)
async def test_a_recipe_for_the_folder_itself_leaves_its_dockerfile_alone(tmp_path, place, said, chosen):
    built = await build(Recipe(folder(tmp_path, {"Dockerfile": "FROM a", "main.py": ""}), **chosen), place)
    assert not built.image.images
    assert any("Dockerfile is not read" in line for line in said) == ("builder" not in chosen)
