"""Checks the syntax of names, label keys and values, paths and ports.

Each check is named after the syntax that it checks. It returns an error message, mostly in Kubernetes' words,
or None if the value is valid.

Source: Kubernetes, apimachinery/pkg/util/validation and api/validate/content.
"""

import re

# The node label that selects the nodes that run the proxy. If any node has the value "true", only such nodes
# run the proxy. A node with "false" never does.
PROXY_LABEL = "orchestra.dev/proxy"
# With the value "true", a public node gets what stays at home.
HOME_LABEL = "orchestra.dev/home"
# The masters set this on the public nodes while the last node at home is deleted.
AWAITS_HOME_LABEL = "orchestra.dev/awaits-home"
# The Node annotation that lists the extended resources of the node's device plugins, separated by commas.
DEVICE_RESOURCES = "orchestra.dev/device-resources"
# The limit for a DNS label, and also for the name and the value of an object's label.
LABEL_LENGTH_MAX = 63
SUBDOMAIN_LENGTH_MAX = 253
PORT_NAME_LENGTH_MAX = 15
# The attribute of a certificate's subject in which Kubernetes has the user's UID.
SUBJECT_UID_OID = "1.3.6.1.4.1.57683.2"
_SIGNER_LENGTH_MAX = 571

_DNS_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?")
_DNS_1035_LABEL = re.compile(r"[a-z]([-a-z0-9]*[a-z0-9])?")
_DNS_SUBDOMAIN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_QUALIFIED = re.compile(r"([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]")
_LABEL_VALUE = re.compile(r"(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?")
_CONFIG_KEY = re.compile(r"[-._a-zA-Z0-9]+")
_ENV_VAR_NAME = re.compile(r"[ -<>-~]+")
_SYSCTL_PART = r"[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_SYSCTL = re.compile(rf"({_SYSCTL_PART}[./])*{_SYSCTL_PART}")
_PORT_NAME_CHARACTERS = re.compile(r"[-a-z0-9]+")
_HEADER_NAME = re.compile(r"[-A-Za-z0-9]+")


def _too_long(limit: int, unit: str = "characters") -> str:
    return f"must be no more than {limit} {unit}"


def _regex_error(rule: str, pattern: re.Pattern[str], *examples: str) -> str:
    """Formats an error as Kubernetes' RegexError does, including its double space."""
    quoted = ",  or ".join(f"'{example}'" for example in examples)
    return f"{rule} (e.g. {quoted}, regex used for validation is '{pattern.pattern}')"


_DNS_LABEL_ERROR = _regex_error(
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', "
    "and must start and end with an alphanumeric character",
    _DNS_LABEL,
    "my-name",
    "123-abc",
)
_DNS_1035_LABEL_ERROR = _regex_error(
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', "
    "start with an alphabetic character, and end with an alphanumeric character",
    _DNS_1035_LABEL,
    "my-name",
    "abc-123",
)
_DNS_SUBDOMAIN_ERROR = _regex_error(
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', "
    "and must start and end with an alphanumeric character",
    _DNS_SUBDOMAIN,
    "example.com",
)
_NAME_PART_ERROR = _regex_error(
    "must consist of alphanumeric characters, '-', '_' or '.', "
    "and must start and end with an alphanumeric character",
    _QUALIFIED,
    "MyName",
    "my.name",
    "123-abc",
)
_LABEL_VALUE_ERROR = _regex_error(
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', "
    "and must start and end with an alphanumeric character",
    _LABEL_VALUE,
    "MyValue",
    "my_value",
    "12345",
)


_CONFIG_KEY_ERROR = _regex_error(
    "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
    _CONFIG_KEY,
    "key.name",
    "KEY_NAME",
    "key-name",
)


def config_key(text: str) -> str | None:
    """Checks a key of a ConfigMap or a Secret, which can become a file's name."""
    if len(text) > SUBDOMAIN_LENGTH_MAX:
        return _too_long(SUBDOMAIN_LENGTH_MAX)
    if text == "." or text.startswith(".."):
        return "must not be '.' or start with '..'"
    return None if _CONFIG_KEY.fullmatch(text) else _CONFIG_KEY_ERROR


def dns_label(text: str) -> str | None:
    """Checks the name of a namespace, a Service, a container or a volume, such as `my-name`."""
    if len(text) > LABEL_LENGTH_MAX:
        return _too_long(LABEL_LENGTH_MAX)
    return None if _DNS_LABEL.fullmatch(text) else _DNS_LABEL_ERROR


def dns_1035_label(text: str) -> str | None:
    """Checks a DNS label that must begin with a letter, such as an API version."""
    if len(text) > LABEL_LENGTH_MAX:
        return _too_long(LABEL_LENGTH_MAX)
    return None if _DNS_1035_LABEL.fullmatch(text) else _DNS_1035_LABEL_ERROR


def dns_subdomain(text: str) -> str | None:
    """Checks the name of most kinds of objects, such as `my-name` or `example.com`."""
    if len(text) > SUBDOMAIN_LENGTH_MAX:
        return _too_long(SUBDOMAIN_LENGTH_MAX)
    return None if _DNS_SUBDOMAIN.fullmatch(text) else _DNS_SUBDOMAIN_ERROR


def search_domain(text: str) -> str | None:
    """Checks a search domain of a DNS resolver. It may have underscores, and end in a dot."""
    labels = (label.removeprefix("_") for label in text.removesuffix(".").split("."))
    without_underscores = ".".join(re.sub(r"(?<=.)_(?=.)", "-", label) for label in labels)
    return None if text == "." else dns_subdomain(without_underscores)


def driver_name(text: str) -> str | None:
    """Checks the name of a volume or device driver: a domain of up to 63 characters, in any letter case."""
    return _too_long(LABEL_LENGTH_MAX) if len(text) > LABEL_LENGTH_MAX else dns_subdomain(text.lower())


def header_name(text: str) -> str | None:
    """Checks the name of an HTTP header."""
    rule = "a valid HTTP header must consist of alphanumeric characters or '-'"
    return None if _HEADER_NAME.fullmatch(text) else _regex_error(rule, _HEADER_NAME, "X-Header-Name")


def local_path(text: str) -> str | None:
    """Checks that a path stays inside its directory: it is relative, and has no `..`."""
    return "must be a relative path" if text.startswith("/") else no_backsteps(text)


def no_backsteps(text: str) -> str | None:
    """Checks that no component of a path is `..`."""
    return "must not contain '..'" if ".." in text.split("/") else None


def path_segment(text: str) -> str | None:
    """Checks a name that only has to fit into a URL path, such as the role `system:discovery`."""
    if len(text) > SUBDOMAIN_LENGTH_MAX:
        return _too_long(SUBDOMAIN_LENGTH_MAX)
    if text in (".", ".."):
        return f"may not be '{text}'"
    return next((f"may not contain '{each}'" for each in "/%" if each in text), None)


def signer_name(text: str) -> str | None:
    """Checks the name of a certificate signer, such as `example.com/signer`."""
    domain, _, path = text.partition("/")
    labels = f"{domain}.{path}".split(".")
    if len(text) > _SIGNER_LENGTH_MAX or "." not in domain or any(map(dns_subdomain, labels)):
        return "must be a domain and a path, such as example.com/signer"
    return None


def qualified_name(text: str) -> str | None:
    """Checks the key of a label, an annotation or a taint: `name` or `example.com/name`."""
    prefix, slash, name = text.rpartition("/")
    if slash:
        if "/" in prefix:
            return (
                f"a valid label key {_NAME_PART_ERROR} with an optional DNS subdomain prefix and '/' "
                "(e.g. 'example.com/MyName')"
            )
        if not prefix:
            return "prefix part must be non-empty"
        problem = dns_subdomain(prefix)
        if problem:
            return f"prefix part {problem}"
    if not name:
        return "name part must be non-empty"
    if len(name) > LABEL_LENGTH_MAX:
        return f"name part {_too_long(LABEL_LENGTH_MAX, 'bytes')}"
    return None if _QUALIFIED.fullmatch(name) else f"name part {_NAME_PART_ERROR}"


def label_value(text: str) -> str | None:
    """Checks the value of a label, which may be empty."""
    if len(text) > LABEL_LENGTH_MAX:
        return _too_long(LABEL_LENGTH_MAX, "bytes")
    return None if _LABEL_VALUE.fullmatch(text) else _LABEL_VALUE_ERROR


# The labels under kubernetes.io that a kubelet may set on its node. It may also set any label under
# kubelet.kubernetes.io and node.kubernetes.io.
_KUBELET_LABELS = frozenset(
    (
        *("kubernetes.io/arch", "kubernetes.io/hostname", "kubernetes.io/os"),
        *("topology.kubernetes.io/region", "topology.kubernetes.io/zone"),
        *("beta.kubernetes.io/arch", "beta.kubernetes.io/instance-type", "beta.kubernetes.io/os"),
        *("failure-domain.beta.kubernetes.io/region", "failure-domain.beta.kubernetes.io/zone"),
    )
)


def is_restricted_node_label(key: str) -> bool:
    """Whether only an administrator may add, change or remove this label of a node.

    These are the labels under kubernetes.io and k8s.io that a kubelet may not set, and those that
    decide which keys a node gets.
    """
    domain = f".{key.rpartition('/')[0]}"
    if key in _KUBELET_LABELS or domain.endswith((".kubelet.kubernetes.io", ".node.kubernetes.io")):
        return False
    is_own = key in (PROXY_LABEL, HOME_LABEL, AWAITS_HOME_LABEL)
    return is_own or domain.endswith((".kubernetes.io", ".k8s.io"))


def self_assigned_node_label(key: str) -> str | None:
    """Checks the key of a label that an agent gives its own node when it registers.

    It rejects labels under node-restriction.kubernetes.io, and PROXY_LABEL. With those, a compromised node
    could attract sensitive pods, or the ingress proxy and with it the Ingresses' TLS keys.

    It accepts the other labels for which `is_restricted_node_label` is true, so that an agent that was
    configured with one in an earlier release can still register. Its Node then does not get that label.
    """
    if key == PROXY_LABEL or f".{key.rpartition('/')[0]}".endswith(".node-restriction.kubernetes.io"):
        return f'a node cannot give itself the label "{key[:128]}": set it with `orchestra label node`'
    return None


def env_var_name(text: str) -> str | None:
    """Checks the name of an environment variable."""
    if not text:
        return "environment variable name must not be empty"
    if _ENV_VAR_NAME.fullmatch(text):
        return None
    return "a valid environment variable name must consist only of printable ASCII characters other than '='"


def sysctl_name(text: str) -> str | None:
    """Checks the name of a kernel parameter: `kernel.shm_rmid_forced` or `kernel/shm_rmid_forced`."""
    if len(text) > SUBDOMAIN_LENGTH_MAX:
        return _too_long(SUBDOMAIN_LENGTH_MAX)
    return None if _SYSCTL.fullmatch(text) else f"must match the regex {_SYSCTL.pattern}"


def port_name(text: str) -> str | None:
    """Checks the name of a container's port, such as `http` or `https-alt`."""
    if len(text) > PORT_NAME_LENGTH_MAX:
        return _too_long(PORT_NAME_LENGTH_MAX)
    if not _PORT_NAME_CHARACTERS.fullmatch(text):
        return "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)"
    if not any("a" <= character <= "z" for character in text):
        return "must contain at least one letter (a-z)"
    if "--" in text:
        return "must not contain consecutive hyphens"
    if text.startswith("-") or text.endswith("-"):
        return "must not begin or end with a hyphen"
    return None


def port_number(number: int) -> str | None:
    """Checks the number of a TCP or UDP port."""
    return None if 1 <= number <= 65535 else "must be between 1 and 65535, inclusive"
