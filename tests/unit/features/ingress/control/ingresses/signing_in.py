"""The objects of a cluster in which browsers can sign in."""

from orchestra.features.sign_in.model.dashboard import DASHBOARD_KEY, URL_ANNOTATION
from orchestra.objects.network.session_keys import SESSION_KEYS_KEY, SessionKeys
from orchestra.objects.network.sign_in import SIGN_IN, SIGN_IN_TTL
from orchestra.pb import core
from tests.unit.features.ingress.control.leader import ingress

KEYS = SessionKeys("https://dash.org", "provider", proxy_key=bytes(range(224, 256)), master_key=b"m" * 32)


def keys_secret(keys=KEYS):
    namespace, name = SESSION_KEYS_KEY
    return core.Secret(metadata={"namespace": namespace, "name": name}, data=keys.secret_data())


def protected(name, *paths, admits="any", ttl="", **options):
    made = ingress(name, *paths, **options)
    made.metadata.annotations[SIGN_IN] = admits
    if ttl:
        made.metadata.annotations[SIGN_IN_TTL] = ttl
    return made


def dashboard(url="https://dash.org"):
    namespace, name = DASHBOARD_KEY
    made = ingress(name, f"dash.org/ {name}:443", namespace=namespace)
    made.metadata.annotations[URL_ANNOTATION] = url
    return made
