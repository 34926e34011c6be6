"""Describes the Ingress that publishes the dashboard under a host name.

`orchestra dashboard publish` creates this Ingress, and a Service of the same name that is an alias of the
Service `kubernetes`. The ingress controller recognizes the Ingress by its name and its annotation, and routes
it to /dashboard/ on the masters' API port.
"""

import re
from typing import Final

from orchestra.pb import networking

# The namespace and the name of the Ingress and of the Service.
DASHBOARD_KEY: Final = ("kube-system", "orchestra-dashboard")
# The value is the origin at which browsers reach the dashboard: https://HOST, or https://HOST:PORT.
URL_ANNOTATION: Final = "orchestra.dev/dashboard-url"
# Appended to that origin, this is the only redirect URI that the provider has to know for browsers.
CALLBACK_PATH: Final = "/sign-in/callback"
_ORIGIN: Final = re.compile(r"https://([-.a-z0-9]{1,253})(?::[0-9]{1,5})?")


def is_dashboard(ingress: networking.Ingress) -> bool:
    """Whether this is the Ingress that publishes the dashboard."""
    metadata = ingress.metadata
    return (metadata.namespace, metadata.name) == DASHBOARD_KEY and URL_ANNOTATION in metadata.annotations


def dashboard_url(ingress: networking.Ingress) -> str:
    """Returns the published dashboard's origin, or "" unless the annotation has a host of the Ingress."""
    url = ingress.metadata.annotations.get(URL_ANNOTATION, "")
    found = _ORIGIN.fullmatch(url)
    is_valid = found is not None and any(rule.host == found[1] for rule in ingress.spec.rules)
    return url if is_valid else ""
