"""Documents the details of services and their endpoints."""

from collections.abc import Mapping

NETWORK_DOCS: Mapping[str, Mapping[str, str]] = {
    "ServiceSpec": {
        "loadBalancerSourceRanges": "The ranges of client addresses that a load balancer admits.",
        "sessionAffinityConfig": "The settings of sessionAffinity.",
    },
    "ServiceStatus": {
        "": "The state of a service.",
        "loadBalancer": "The addresses that a service of the type LoadBalancer has got.",
    },
    "SessionAffinityConfig": {
        "": "How long a client keeps its endpoint.",
        "clientIP": "The settings for the affinity ClientIP.",
    },
    "ClientIPConfig": {
        "": "Keeps a client's address with one endpoint.",
        "timeoutSeconds": "For how long after its last connection. Default 10800, at most 86400.",
    },
    "LoadBalancerStatus": {
        "": "The state of a load balancer.",
        "ingress": "Where clients reach it.",
    },
    "LoadBalancerIngress": {
        "": "An address or a name of a load balancer.",
        "hostname": "Its name.",
        "ip": "Its address.",
        "ipMode": "VIP if packets reach the nodes with this address, Proxy if with the node's or the pod's.",
        "ports": "The states of its ports.",
    },
    "PortStatus": {
        "": "The state of a load balancer's port.",
        "error": "What is wrong with the port, in one word for programs.",
        "port": "The port's number.",
        "protocol": "TCP, UDP or SCTP.",
    },
    "Endpoint": {
        "deprecatedTopology": "Deprecated. Use nodeName and zone.",
        "hints": "Which clients should prefer this endpoint.",
        "hostname": "The endpoint's name in DNS, below that of its service.",
        "zone": "The endpoint's zone.",
    },
    "EndpointPort": {
        "": "A port that the endpoints listen on.",
        "appProtocol": "The protocol of the application, such as http or kubernetes.io/h2c.",
        "name": "The name of the service's port.",
        "port": "The port's number.",
        "protocol": "TCP (the default), UDP or SCTP.",
    },
    "EndpointConditions": {
        "": "The state of an endpoint.",
        "ready": "Whether it is to get new connections. Unset means true.",
        "serving": "Whether it answers, also while it stops. Unset means true.",
        "terminating": "Whether it is stopping.",
    },
    "EndpointHints": {
        "": "Which clients should prefer an endpoint.",
        "forNodes": "Clients on these nodes.",
        "forZones": "Clients in these zones.",
    },
    "ForZone": {
        "": "A zone.",
        "name": "The zone's name.",
    },
    "ForNode": {
        "": "A node.",
        "name": "The node's name.",
    },
    "EndpointAddress": {
        "nodeName": "The node that has the address.",
        "targetRef": "The object behind the address, usually a pod.",
    },
    "ServiceCIDRStatus": {
        "": "The state of a range of service addresses.",
    },
}
