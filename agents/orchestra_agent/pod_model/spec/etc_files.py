"""Generates a pod's /etc/hostname, /etc/hosts and /etc/resolv.conf.

The contents follow the kubelet's, including its handling of dnsPolicy and dnsConfig.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from orchestra.base.addresses import host_port, is_loopback
from orchestra.objects.pods.dns import (
    DOMAIN_MAX,
    NAMESERVERS_MAX,
    SEARCH_LINE_MAX,
    SEARCHES_MAX,
    hostname_of,
    is_single_word,
    qualified_hostname,
    short_hostname,
)
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core

_HOSTS_HEADER = "# Kubernetes-managed hosts file.\n"
_HOST_NETWORK_HEADER = "# Kubernetes-managed hosts file (host network).\n"
_STANDARD_ENTRIES = (
    "127.0.0.1\tlocalhost\n"
    "::1\tlocalhost ip6-localhost ip6-loopback\n"
    "fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n"
)


@dataclass(frozen=True)
class ClusterDns:
    """The cluster's DNS server and domain, as a pod's resolv.conf names them."""

    # The address of the cluster DNS server, which runs on each node. It is "" if the pod cannot reach cluster
    # IPs, and the pod then uses the resolvers in the node's resolv.conf.
    address: str
    domain: str
    # Whether a hostNetwork pod runs in a network namespace, and so cannot reach a resolver on the machine's
    # loopback.
    in_host_namespace: bool = False


@dataclass
class ResolvConf:
    """The settings in a resolv.conf."""

    servers: list[str] = field(default_factory=list)
    searches: list[str] = field(default_factory=list)
    options: dict[str, str] = field(default_factory=dict)


def pod_files(
    pod: core.Pod, addresses: Sequence[str], node_hosts: str, node_resolv_conf: str, dns: ClusterDns
) -> dict[str, str]:
    """Returns the text of each file that the pod sees in place of the node's file, by path.

    `addresses` are the pod's IP addresses; `node_hosts` and `node_resolv_conf` are the texts of the node's
    files. A pod with hostNetwork keeps the node's host name and hosts entries, and adds its hostAliases.
    """
    files = {"/etc/resolv.conf": resolv_conf(pod, node_resolv_conf, dns)}
    aliases = "".join(alias.ip + "\t" + "\t".join(alias.hostnames) + "\n" for alias in pod.spec.hostAliases)
    if aliases:
        aliases = f"\n# Entries added by HostAliases.\n{aliases}"
    if pod.spec.hostNetwork:
        # Unlike in Kubernetes, a container may have no image, and run a program installed on the node. A pod
        # with only such containers keeps the node's /etc/hosts unless it has hostAliases.
        if any(each.image for each in (*pod.spec.initContainers, *pod.spec.containers)):
            files["/etc/hosts"] = _HOST_NETWORK_HEADER + node_hosts + aliases
        elif aliases:
            files["/etc/hosts"] = node_hosts + aliases
        return files
    # The qualified name is "" without a `spec.subdomain`.
    name = hostname_of(pod, dns.domain)
    if name == pod.spec.hostnameOverride:
        names = [name]
    else:
        names = [each for each in (qualified_hostname(pod, dns.domain), short_hostname(pod)) if each]
    pod_entries = "".join("\t".join([address, *names]) + "\n" for address in addresses)
    files["/etc/hosts"] = f"{_HOSTS_HEADER}{_STANDARD_ENTRIES}{pod_entries}{aliases}"
    files["/etc/hostname"] = f"{name}\n"
    return files


def parse_resolv_conf(text: str) -> ResolvConf:
    """Parses a resolv.conf. The last `search` or `domain` line wins; the other lines accumulate."""
    config = ResolvConf()
    for line in text.splitlines():
        word, *rest = line.split() or [""]
        if word == "nameserver":
            config.servers += rest[:1]
        elif word in ("search", "domain"):
            # systemd-resolved writes "search ." for an empty list.
            config.searches = [domain.removesuffix(".") for domain in rest if domain != "."]
        elif word == "options":
            config.options.update((name, value) for name, _, value in (each.partition(":") for each in rest))
    return config


def resolv_conf(pod: core.Pod, node_resolv_conf: str, dns: ClusterDns) -> str:
    """Returns the pod's resolv.conf: the settings for its dnsPolicy, with its dnsConfig added."""
    base = _settings_for_policy(pod, parse_resolv_conf(node_resolv_conf), dns)
    config = pod.spec.dnsConfig
    # Entries that are empty or contain whitespace are dropped, because they would break the file's syntax.
    servers = _unique([*base.servers, *filter(is_single_word, config.nameservers)])[:NAMESERVERS_MAX]
    searches = _unique([*base.searches, *_added_searches(pod, dns)])[:SEARCHES_MAX]
    searches = [domain for domain in searches if len(domain) <= DOMAIN_MAX]
    while len(" ".join(searches)) > SEARCH_LINE_MAX:
        searches.pop()
    pod_options = {
        each.name: each.value
        for each in config.options
        if each.name and is_single_word(each.name + each.value)
    }
    options = base.options | pod_options
    lines = [f"nameserver {server}" for server in servers]
    if searches:
        lines.append(f"search {' '.join(searches)}")
    if options:
        words = (f"{name}:{value}" if value else name for name, value in options.items())
        lines.append(f"options {' '.join(words)}")
    return "".join(f"{line}\n" for line in lines)


def _settings_for_policy(pod: core.Pod, node: ResolvConf, dns: ClusterDns) -> ResolvConf:
    policy = pod.spec.dnsPolicy
    if policy == "None":
        return ResolvConf()
    is_node_dns_of_host_pod = pod.spec.hostNetwork and policy != "ClusterFirstWithHostNet"
    if not dns.address or (is_node_dns_of_host_pod and not dns.in_host_namespace):
        return node
    if policy == "Default" or is_node_dns_of_host_pod:
        # A resolver that only the node can reach, such as 127.0.0.53, is replaced by the cluster DNS server,
        # which forwards to it. A resolv.conf without a nameserver means 127.0.0.1, so that is replaced too.
        servers = [dns.address if _is_node_local(server) else server for server in node.servers]
        return ResolvConf(servers or [dns.address], node.searches, node.options)
    if _is_compose_pod(pod):
        # As under Docker, a name with a dot is first tried as it is, and `dns_search` replaces the machine's
        # domains. The DNS server searches the other namespaces; see `features/compose/names.py`.
        outside = [] if _added_searches(pod, dns) else node.searches
        return ResolvConf(
            [dns.address], [f"{pod.metadata.namespace}.svc.{dns.domain}", *outside], node.options
        )
    searches = [f"{namespace}.svc.{dns.domain}" for namespace in searched_namespaces(pod, dns.domain)]
    searches += [f"svc.{dns.domain}", dns.domain]
    return ResolvConf([dns.address], [*searches, *node.searches], {"ndots": "5"})


def _is_compose_pod(pod: core.Pod) -> bool:
    metadata = pod.metadata
    has_cluster_dns = not pod.spec.hostNetwork and pod.spec.dnsPolicy not in ("None", "Default")
    return has_cluster_dns and PROJECT_LABEL in metadata.labels and DOCKER_OPTIONS in metadata.annotations


def _added_searches(pod: core.Pod, dns: ClusterDns) -> list[str]:
    """Returns the domains of the pod's dnsConfig that belong into its search list."""
    searches = list(filter(is_single_word, pod.spec.dnsConfig.searches))
    if dns.address and _is_compose_pod(pod):
        return [each for each in searches if each.partition(".")[2] != f"svc.{dns.domain}"]
    return searches


def searched_namespaces(pod: core.Pod, domain: str) -> list[str]:
    """Returns the namespaces in which a pod looks first for a short name, starting with its own.

    A pod with Docker options also has those of its dnsConfig, which stand for its Docker networks. At the end
    of the search list, a machine of the LAN could hide a container with the same name. So could a namespace,
    because musl stops searching at NAME.svc.DOMAIN if that name exists.
    """
    namespaces = [pod.metadata.namespace]
    if DOCKER_OPTIONS in pod.metadata.annotations:
        for search in filter(is_single_word, pod.spec.dnsConfig.searches):
            namespace, _, parent = search.partition(".")
            if parent == f"svc.{domain}":
                namespaces.append(namespace)
    return _unique(namespaces)


def _is_node_local(server: str) -> bool:
    """Whether a resolver's address works only in the node's network, like loopback or fe80::1%eth0."""
    return is_loopback(host_port(server, 53)) or server in ("0.0.0.0", "::") or "%" in server


def _unique(items: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(items))
