"""Headers with nginx's variables, in a real HAProxy."""

from orchestra.features.ingress.model.route_templates import template_from_nginx
from orchestra.pb import routes_v1_pb2 as routes
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import host, rule
from tests.unit.features.ingress.control.leader import ingress, service


async def test_variables_have_the_values_of_the_unchanged_request(rig):
    await rig.services("web")
    text = "$scheme://$host$request_uri $uri$is_args $http_x_one $cookie_c $arg_q $request_method $ %[src]"
    header = routes.Header(name="made", value=template_from_nginx(text, {}), is_template=True)
    changes = routes.HeaderChanges(set=[header])
    filters = routes.Filters(request_headers=changes, response_headers=changes, path={"whole": "/new"})
    assert await rig.apply(host("a.org", rule("", "web", filters=filters))) == {}
    response = await rig.ask("A.org:80", "/%61?q=1", [("X-One", "1, 2"), ("Cookie", "b=2; c=3")])
    expected = ["http://a.org/%61?q=1 /a? 1, 2 3 1 GET $ %[src]"]
    assert response.all("made") == response.received.all("made") == expected


async def test_an_ingress_is_served_through_the_translation(rig):
    await rig.services("web")
    assert await serve(rig, service("web"), ingress("i", "a.org/ web", upstream_vhost="b.org")) == []
    assert (await rig.ask("a.org")).received.all("host") == ["b.org"]
