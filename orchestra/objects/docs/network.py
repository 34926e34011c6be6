"""Field documentation for the nested API types of Services and their endpoints, such as ServiceSpec.

A description in the kind's strategy takes precedence over these.
"""

from collections.abc import Mapping

NETWORK_DOCS: Mapping[str, Mapping[str, str]] = {
    "ServiceSpec": {
        "loadBalancerSourceRanges": "The ranges of client addresses that may connect to the load balancer.",
        "sessionAffinityConfig": "The settings of sessionAffinity.",
    },
    "ServiceStatus": {
        "": "The state of a service.",
        "loadBalancer": "The addresses that are assigned to a service of type LoadBalancer.",
    },
    "SessionAffinityConfig": {
        "": "The settings of session affinity.",
        "clientIP": "The settings for the affinity ClientIP.",
    },
    "ClientIPConfig": {
        "": "Sends all connections from one client address to the same endpoint.",
        "timeoutSeconds": "How long the affinity lasts after the client's last connection. Default 10800, at "
        "most 86400.",
    },
    "LoadBalancerStatus": {
        "": "The state of a load balancer.",
        "ingress": "The addresses at which clients reach the load balancer.",
    },
    "LoadBalancerIngress": {
        "": "An address or a name of a load balancer.",
        "hostname": "The load balancer's DNS name.",
        "ip": "The load balancer's IP address.",
        "ipMode": "VIP if packets reach the nodes with this address as their destination. Proxy if their "
        "destination is the address of a node or pod.",
        "ports": "The state of each port.",
    },
    "PortStatus": {
        "": "The state of a load balancer's port.",
        "error": "What is wrong with the port, as a machine-readable word in CamelCase.",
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
        "ready": "Whether the endpoint should receive new connections. Unset means true.",
        "serving": "Whether the endpoint can serve traffic, even if it is terminating. Unset means true.",
        "terminating": "Whether the endpoint is terminating.",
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
        "nodeName": "The node that hosts the endpoint.",
        "targetRef": "The object behind the address, usually a pod.",
    },
    "ServiceCIDRStatus": {
        "": "The state of a range of service addresses.",
    },
}
