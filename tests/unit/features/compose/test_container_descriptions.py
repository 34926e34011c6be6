"""The pods of a converted Compose file are described with the file's own words."""

from orchestra.features.compose.api.docker_socket.descriptions import describe, workload_key
from orchestra.features.compose.containers import list_containers
from orchestra.features.compose.conversion.docker_api.details import DETAILS, details_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.network.published_ports import publishes_ports
from orchestra.objects.pods.readiness import NODE_NOT_READY
from orchestra.pb import core
from tests.unit.features.compose.conversion.converting import run, service

_COMPOSE_LABELS = "com.docker.compose."


def described(converted, change=lambda pod: None, replicas=1):
    """Returns the containers of the project's running pods, by name."""
    pods = []
    for template in filter(None, map(template_of, converted.stored)):
        for number in range(replicas):
            pod = core.Pod(metadata=template.metadata, spec=template.spec)
            pod.metadata.name = pod.metadata.uid = f"{pod.spec.containers[0].name}-{number}"
            pod.status.podIPs.add(ip="10.0.0.7")
            for container in pod.spec.containers:
                pod.status.containerStatuses.add(name=container.name).state.running.startedAt.seconds = 5
            change(pod)
            pods.append(pod)
    services = [each for each in converted.stored if isinstance(each, core.Service) and publishes_ports(each)]
    secrets = {each.metadata.name: each for each in converted.stored if isinstance(each, core.Secret)}
    containers = []
    for each in list_containers(pods):
        key = workload_key(each.pod.metadata.labels)
        secret = secrets.get(details_of(each.pod).secret)
        containers.append(
            describe(each, [one for one in services if workload_key(one.spec.selector) == key], secret)
        )
    return {each.name: each for each in containers if each is not None}


def own_labels(container):
    return {key: value for key, value in container.labels.items() if not key.startswith(_COMPOSE_LABELS)}


def test_names_labels_and_networks_are_exact():
    text = """
    services:
      My_Web:
        image: web
        labels: {"homepage.widgets[0].type": a, rule: "Host(`a`)", plain: b}
        annotations: {other: not a label}
        networks: [front]
      db: {image: db, container_name: Data_Base, annotations: {other: not a label}}
    networks:
      front: {name: front_}
    """
    converted = run(text, project="shop_")
    assert not converted.notes("warning")
    containers = described(converted)
    web = containers["shop_-My_Web-1"]
    assert own_labels(web) == {"homepage.widgets[0].type": "a", "rule": "Host(`a`)", "plain": "b"}
    assert web.labels["com.docker.compose.project"] == "shop_"
    assert web.labels["com.docker.compose.service"] == "My_Web"
    assert (web.networks, web.addresses) == (["front_"], ["10.0.0.7"])
    assert own_labels(containers["Data_Base"]) == {}


def test_replicas_are_numbered_and_have_their_own_ids():
    containers = described(run(service("scale: 2")), replicas=2)
    assert list(containers) == ["shop-app-1", "shop-app-2"]
    assert len({each.id for each in containers.values()}) == 2


def test_a_service_without_details_keeps_its_template():
    assert DETAILS not in run(service("restart: always")).template("app").metadata.annotations


def test_a_pod_of_an_earlier_release_shows_the_labels_that_it_has():
    converted = run(service('labels: {traefik.rule: "Host(`a`)", plain: b}, annotations: {note: a secret}'))
    (container,) = described(converted, lambda pod: pod.metadata.annotations.pop(DETAILS)).values()
    assert own_labels(container) == {"traefik.rule": "Host(`a`)", "plain": "b"}


def test_network_modes_and_ports_are_dockers():
    text = """
    services:
      vpn: {image: vpn, ports: ["127.0.0.1:81:80"], expose: [53/udp]}
      inside: {image: a, network_mode: "service:vpn"}
      host: {image: a, network_mode: host}
      alone: {image: a, network_mode: none}
    """
    containers = described(run(text))
    vpn = containers.pop("shop-vpn-1")
    assert {(each.number, each.protocol, each.host_ip, each.host_port) for each in vpn.ports} == {
        (80, "tcp", "", 0),
        (80, "tcp", "127.0.0.1", 81),
        (53, "udp", "", 0),
    }
    assert {name: (each.network_mode, list(each.addresses)) for name, each in containers.items()} == {
        "shop-inside-1": (f"container:{vpn.id}", []),
        "shop-host-1": ("host", []),
        "shop-alone-1": ("none", []),
    }


def test_a_container_on_a_lost_node_is_unhealthy():
    def lose(pod):
        pod.status.conditions.add(type="Ready", status="False", reason=NODE_NOT_READY)

    assert described(run(service("restart: always")), lose)["shop-app-1"].health == "unhealthy"


def test_a_label_with_a_variable_comes_from_the_secret_or_hides_its_container():
    converted = run(service("labels: {users: 'ann:${HASH}', plain: b}"), files={".env": b"HASH=x"})
    assert own_labels(described(converted)["shop-app-1"]) == {"users": "ann:x", "plain": "b"}
    converted.stored[:] = [each for each in converted.stored if not isinstance(each, core.Secret)]
    assert not described(converted)
