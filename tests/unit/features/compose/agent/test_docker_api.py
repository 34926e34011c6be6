"""The events, filters, texts and log frames of Docker's API follow from the containers that a pod sees."""

import json
from urllib.parse import quote

import pytest

from orchestra.base.errors import BadRequest, NotFound
from orchestra.objects.query_parameters import Query
from orchestra.pb.api_v1_logs_pb2 import LogChunk
from orchestra.pb.docker_socket_v1_pb2 import Container
from orchestra_agent.features.compose.docker_socket import documents
from orchestra_agent.features.compose.docker_socket.log_frames import STDERR, STDOUT, LogFramer
from orchestra_agent.features.compose.docker_socket.parameters import CONTAINER_FILTERS, Filters
from orchestra_agent.features.compose.docker_socket.view import ContainerView

IMAGE = {"exposed_ports": ["80/tcp"], "labels": {"vendor": "x", "tier": "image"}}
CREATED = {"state": "created", "started": 0}


def container(**fields):
    defaults = {"id": "ab12", "name": "shop-web-1", "state": "running", "started": 100, "image": IMAGE}
    return Container(**defaults | fields)


def view_of(*containers):
    view = ContainerView()
    view.replace(containers, 1)
    return view


def actions(view):
    return [each.action for each in view.events_from(0)]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (None, CREATED, ["create"]),
        (None, {"health": "healthy"}, ["create", "start", "health_status: healthy"]),
        (CREATED, {"health": "starting"}, ["start"]),
        (CREATED, {"state": "exited"}, ["start", "die"]),
        ({}, {}, []),
        ({"health": "healthy"}, {"health": "unhealthy"}, ["health_status: unhealthy"]),
        # Its node was lost, and is back.
        ({"health": "unhealthy"}, {}, ["health_status: healthy"]),
        ({}, {"restart_count": 1}, ["die", "start"]),
        ({}, {"state": "removing"}, ["die"]),
        ({}, {"state": "paused"}, ["pause"]),
        ({"state": "paused"}, {}, ["unpause"]),
        ({"name": "shop-web-2"}, {}, ["rename"]),
        ({"image": None}, {}, ["start"]),
        ({}, {"image": None}, []),
        ({}, None, ["die", "destroy"]),
        ({"state": "exited"}, None, ["destroy"]),
    ],
)
def test_a_change_causes_dockers_events(old, new, expected):
    view = view_of() if old is None else view_of(container(**old))
    view.replace([] if new is None else [container(**new)], 2)
    assert actions(view) == expected


def test_a_new_leader_does_not_take_away_an_images_ports():
    view = view_of(container())
    view.replace([container(image=None)], 2)
    assert view.containers["ab12"].image.exposed_ports == ["80/tcp"]


def test_past_events_are_not_repeated_after_a_loss_of_access():
    view = view_of()
    view.update([container()], [], 5, has_lost_access=False)
    assert (view.first_event_since(5), view.first_event_since(6)) == (0, 2)
    view.update([], ["ab12"], 7, has_lost_access=True)
    assert view.events_from(view.first_event_since(0)) == []


def test_a_reader_learns_that_it_has_missed_events():
    view = view_of()
    view.update([container(id=str(number)) for number in range(600)], [], 5, has_lost_access=False)
    assert view.events_from(0) is None
    assert len(view.events_from(view.next_event - 3)) == 3


def test_a_container_is_found_by_id_name_prefix_and_own_host_name():
    own = container(id="ab34", name="edge", namespace="b")
    old = container(id="cd", namespace="b", state="removing")
    view = view_of(container(namespace="a"), old, container(id="ef", namespace="b"), own)
    found = [view.find(each, own, "edge-x7").id for each in ("ab12", "ab3", "/shop-web-1", "edge-x7")]
    assert found == ["ab12", "ab34", "ef", "ab34"]
    with pytest.raises(BadRequest, match="multiple IDs"):
        view.find("ab", own, "edge-x7")
    with pytest.raises(NotFound, match="No such container: edge-x7"):
        view.find("edge-x7", None, "edge-x7")


def accepts(filters):
    web = container(labels={"tier": "front"}, image_name="nginx", networks=["proxy"])
    return Filters(Query(f"filters={quote(json.dumps(filters))}"), CONTAINER_FILTERS).accept(web)


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({"label": {"tier=front": True, "vendor": True}}, True),
        ({"label": ["tier=front", "other"]}, False),
        ({"label": ["tier=image"]}, False),
        ({"status": ["exited", "running"], "health": ["none"], "network": ["proxy"]}, True),
        ({"name": ["^/shop-web-1$"]}, True),
        ({"name": ["db|^shop.*1$"]}, True),
        ({"name": ["^web"]}, False),
        ({"ancestor": ["docker.io/library/nginx:latest"]}, True),
        ({"ancestor": ["nginx:1"]}, False),
    ],
)
def test_filters_select_as_dockers_do(filters, expected):
    assert accepts(filters) == expected


@pytest.mark.parametrize(
    "filters",
    [
        [],
        {"volume": ["a"]},
        {"status": ["up"]},
        {"name": ["(a+)+$"]},
        {"id": ["a"] * 33},
        {"id": [1]},
        {"label": ["\ud800"]},
    ],
)
def test_a_filter_that_is_not_understood_is_refused(filters):
    with pytest.raises(BadRequest, match="invalid filter"):
        accepts(filters)


@pytest.mark.parametrize(
    ("fields", "age", "expected"),
    [
        ({}, 0, "Up Less than a second"),
        ({"health": "starting"}, 59, "Up 59 seconds (health: starting)"),
        ({"health": "healthy"}, 5300, "Up About an hour (healthy)"),
        ({"state": "paused"}, 5400, "Up 2 hours (Paused)"),
        ({"state": "exited", "finished": 100, "exit_code": 3}, 15 * 86400, "Exited (3) 2 weeks ago"),
        ({"state": "restarting", "finished": 100}, 61, "Restarting (0) About a minute ago"),
    ],
)
def test_the_status_text_is_dockers(fields, age, expected):
    assert documents.container_summary(container(**fields), 100 + age)["Status"] == expected


def test_only_an_image_from_a_registry_has_a_digest_to_check():
    pulled = container(image_name="nginx", image_id="docker.io/library/nginx@sha256:12")
    assert documents.image_details([pulled])["RepoDigests"] == ["nginx@sha256:12"]
    assert documents.image_details([container(image_id="shop/api@sha256:12")])["RepoDigests"] == []


def time(second):
    return f"2026-01-01T00:00:0{second}.000000000Z".encode()


RECORDS = LogChunk(
    data=b"%b stdout P a\n%b stderr F b\n%b stdout F c\n%b stdout F d\n" % tuple(map(time, range(4))),
)


def frame(stream, data):
    return bytes([stream, 0, 0, 0, 0, 0, 0, len(data)]) + data


def test_a_log_has_a_frame_for_each_line_of_the_chosen_streams():
    framer = LogFramer([STDERR], "", timestamps=False, tty=False)
    assert framer.render(RECORDS) == frame(2, b"b\n")
    framer = LogFramer([STDOUT], time(2).decode(), timestamps=True, tty=False)
    assert framer.render(RECORDS) == frame(1, time(0) + b" a") + frame(1, b"c\n")
    assert framer.has_ended


def test_a_terminals_log_has_no_frames():
    assert LogFramer([STDOUT], "", timestamps=False, tty=True).render(RECORDS) == b"ac\nd\n"
