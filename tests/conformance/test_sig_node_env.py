"""sig-node: variables of ConfigMaps, Secrets and Services, and volumes' parts that variables name."""

from typing import Any

import pytest

from orchestra.objects.kinds import POD, SERVICE
from tests.conformance.place import SLEEP, Manifest, Place, container, is_running, pod, shell
from tests.conformance.volumes import AT, OF_CONFIG_MAP, OF_SECRET, Flavour, mount

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("node")]


def both(behaviour: str) -> Any:
    """The same behaviour of ConfigMaps and Secrets, named as in the list."""
    flavours = {"ConfigMap": OF_CONFIG_MAP, "Secret": OF_SECRET}
    return pytest.mark.parametrize(
        "flavour", [pytest.param(flavour, id=f"{name}{behaviour}") for name, flavour in flavours.items()]
    )


async def environment(place: Place, **fields: Any) -> dict[str, str]:
    """What a container with these fields has as variables."""
    said = await place.output(pod("p", container("env", **fields), restartPolicy="Never"))
    return dict(line.partition("=")[::2] for line in said.splitlines())


def whole(flavour: Flavour, name: str, **fields: Any) -> Manifest:
    return {"configMapRef" if flavour is OF_CONFIG_MAP else "secretRef": {"name": name}, **fields}


def keyed(flavour: Flavour, variable: str, name: str, key: str, **fields: Any) -> Manifest:
    source = "configMapKeyRef" if flavour is OF_CONFIG_MAP else "secretKeyRef"
    return {"name": variable, "valueFrom": {source: {"name": name, "key": key, **fields}}}


@both(" via env var")
async def test_via_env_var(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", **{"data-1": "value-1"}))
    seen = await environment(
        place,
        env=[
            keyed(flavour, "DATA", "it", "data-1"),
            keyed(flavour, "NO_KEY", "it", "none", optional=True),
            keyed(flavour, "NO_OBJECT", "none", "none", optional=True),
        ],
    )
    assert seen["DATA"] == "value-1"
    assert not {"NO_KEY", "NO_OBJECT"} & set(seen)


@both(" via envFrom")
async def test_via_env_from(place: Place, flavour: Flavour) -> None:
    await place.create_all(
        flavour.make("it", data_1="value-1", data_2="value-2"),
        flavour.make("later", data_2="later", data_3="x"),
    )
    seen = await environment(
        place,
        envFrom=[whole(flavour, "it"), whole(flavour, "later"), whole(flavour, "it", prefix="p_")],
        env=[{"name": "data_3", "value": "$(data_2) wins"}],
    )
    # What comes later is stronger, and env is stronger than all of envFrom.
    assert (seen["data_1"], seen["data_2"], seen["data_3"]) == ("value-1", "later", "later wins")
    assert (seen["p_data_1"], seen["p_data_2"]) == ("value-1", "value-2")


@both(": env names with various prefixes")
async def test_env_names_with_various_prefixes(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", **{"data.1": "value-1"}))
    prefixes = ("p-", "p_", "p.", "1-", "$_-", "!@#%^&*()")
    seen = await environment(place, envFrom=[whole(flavour, "it", prefix=prefix) for prefix in prefixes])
    assert [seen[f"{prefix}data.1"] for prefix in prefixes] == ["value-1"] * len(prefixes)


@pytest.mark.beyond
async def test_variables_of_a_file_that_an_init_container_wrote(place: Place) -> None:
    """Not in the list: fileKeyRef."""

    def filed(variable: str, key: str, **fields: Any) -> Manifest:
        reference = {"volumeName": "v", "path": "in/env", "key": key, **fields}
        return {"name": variable, "valueFrom": {"fileKeyRef": reference}}

    writer = shell(
        f"mkdir {AT}/in; echo \"ADDRESS='10.0.0.1'\" >{AT}/in/env",
        name="writer",
        volumeMounts=[mount("v", AT)],
    )
    program = container("env", env=[filed("SEEN", "ADDRESS"), filed("NONE", "none", optional=True)])
    volumes = [{"name": "v", "emptyDir": {"medium": "Memory"}}]
    said = await place.output(
        pod("p", program, restartPolicy="Never", initContainers=[writer], volumes=volumes)
    )
    assert "SEEN=10.0.0.1\n" in said
    assert "NONE=" not in said


@pytest.mark.beyond
async def test_a_secrets_bytes_are_what_they_are(place: Place) -> None:
    """Not in the list: a value that is no text arrives whole; one that no variable can hold is refused."""
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "it"}}
    await place.create({**secret, "data": {"odd": "//4K", "zero": "AGE="}})
    program = shell('printf %s "$ODD" | od -An -tx1', env=[keyed(OF_SECRET, "ODD", "it", "odd")])
    assert await place.output(pod("p", program, restartPolicy="Never")) == " ff fe 0a\n"
    await place.create(pod("q", shell("true", env=[keyed(OF_SECRET, "ZERO", "it", "zero")])))

    def refused(found: Any) -> bool:
        return any(
            "has a zero byte" in status.state.waiting.message for status in found.status.containerStatuses
        )

    await place.until(POD, "q", refused)


@pytest.mark.beyond
async def test_a_container_waits_for_what_its_variables_come_from(place: Place) -> None:
    """Not in the list: it starts by itself as soon as the ConfigMap is there, and then its key."""
    await place.create(pod("p", container(*SLEEP, env=[keyed(OF_CONFIG_MAP, "DATA", "late", "data")])))

    def waits(message: str) -> Any:
        def check(found: Any) -> bool:
            waiting = [status.state.waiting for status in found.status.containerStatuses]
            return [(w.reason, w.message) for w in waiting] == [("CreateContainerConfigError", message)]

        return check

    await place.until(POD, "p", waits('configmap "late" not found'))
    made = await place.create(OF_CONFIG_MAP.make("late", other="x"))
    await place.until(POD, "p", waits(f"couldn't find key data in ConfigMap {place.namespace}/late"))
    made.data["data"] = "value-1"
    made.metadata.ClearField("resourceVersion")
    await place.client.update(made)
    found = await place.until(POD, "p", is_running)
    assert found.status.containerStatuses[0].restartCount == 0


# -- subPathExpr -------------------------------------------------------------------------------------------------


def with_name(name: str, path: str = "metadata.name") -> Manifest:
    return {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}


async def test_expansion_subpath(place: Place) -> None:
    """expansion: subpath"""
    mounts = [mount("v", f"{AT}/part", subPathExpr="$(POD_NAME)"), mount("v", f"{AT}/whole")]
    script = f"touch {AT}/part/file && ls {AT}/whole/p"
    program = shell(script, env=[with_name("POD_NAME")], volumeMounts=mounts)
    volumes = [{"name": "v", "emptyDir": {}}]
    assert await place.output(pod("p", program, restartPolicy="Never", volumes=volumes)) == "file\n"


async def test_expansion_writing_in_subpaths(place: Place) -> None:
    """expansion: writing in subpaths"""
    # Two containers, each in its own part, by the pod's annotation.
    env = [with_name("PLACE", "metadata.annotations['place']")]
    writer = shell(
        "echo written >/data/file",
        name="writer",
        env=env,
        volumeMounts=[mount("v", "/data", subPathExpr="$(PLACE)")],
    )
    reader = shell(f"cat {AT}/my/path/file", volumeMounts=[mount("v", AT)])
    volumes = [{"name": "v", "emptyDir": {}}]
    manifest = pod("p", reader, restartPolicy="Never", initContainers=[writer], volumes=volumes)
    manifest["metadata"]["annotations"] = {"place": "my/path"}
    assert await place.output(manifest) == "written\n"


async def test_expansion_failing_subpath_fixed_later(place: Place) -> None:
    """expansion: failing subpath fixed later"""
    mounts = [mount("v", AT, subPathExpr="$(PLACE)")]
    program = container(
        *SLEEP, env=[with_name("PLACE", "metadata.annotations['place']")], volumeMounts=mounts
    )
    manifest = pod("p", program, volumes=[{"name": "v", "emptyDir": {}}])
    manifest["metadata"]["annotations"] = {"place": "/absolute"}
    await place.create(manifest)

    def refused(found: Any) -> bool:
        reasons = [status.state.waiting.reason for status in found.status.containerStatuses]
        return reasons == ["CreateContainerConfigError"]

    await place.until(POD, "p", refused)
    await place.patch(POD, "p", {"metadata": {"annotations": {"place": "relative"}}})
    await place.until(POD, "p", is_running)


# -- Services ----------------------------------------------------------------------------------------------------


async def test_service_environment_variables(place: Place) -> None:
    """service environment variables"""
    ports = [{"name": "http", "port": 8765}, {"name": "admin-ui", "port": 9000}]
    chosen = {"type": "NodePort", "selector": {"app": "none"}, "ports": ports}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "foo-service"}, "spec": chosen}
    made = await place.create(service)
    http, admin = (port.nodePort for port in made.spec.ports)
    seen = await environment(place)
    status = (await place.get(POD, "p")).status
    host = status.hostIP
    if status.podIP != host:
        host, http, admin = made.spec.clusterIP, 8765, 9000
        masters = await place.client.get(SERVICE, "default", "kubernetes")
        assert seen["KUBERNETES_PORT"] == f"tcp://{masters.spec.clusterIP}:443"
    assert {name: value for name, value in seen.items() if name.startswith("FOO_SERVICE_")} == {
        "FOO_SERVICE_SERVICE_HOST": host,
        "FOO_SERVICE_SERVICE_PORT": str(http),
        "FOO_SERVICE_SERVICE_PORT_HTTP": str(http),
        "FOO_SERVICE_SERVICE_PORT_ADMIN_UI": str(admin),
        "FOO_SERVICE_PORT": f"tcp://{host}:{http}",
        "FOO_SERVICE_PORT_8765_TCP": f"tcp://{host}:{http}",
        "FOO_SERVICE_PORT_8765_TCP_PROTO": "tcp",
        "FOO_SERVICE_PORT_8765_TCP_PORT": str(http),
        "FOO_SERVICE_PORT_8765_TCP_ADDR": host,
        "FOO_SERVICE_PORT_9000_TCP": f"tcp://{host}:{admin}",
        "FOO_SERVICE_PORT_9000_TCP_PROTO": "tcp",
        "FOO_SERVICE_PORT_9000_TCP_PORT": str(admin),
        "FOO_SERVICE_PORT_9000_TCP_ADDR": host,
    }
    await place.delete(POD, "p", grace_seconds=0)
    await place.gone(POD, "p")
    said = await place.output(pod("p", container("env"), restartPolicy="Never", enableServiceLinks=False))
    assert "FOO_SERVICE" not in said
    await place.delete(SERVICE, "foo-service")
