"""Field documentation for Ingresses, IngressClasses and NetworkPolicies."""

TRAFFIC_DOCS = {
    "Ingress": {
        "": "Routes HTTP requests from outside the cluster to Services, by host and path.",
    },
    "IngressSpec": {
        "": "The routes of an Ingress.",
        "defaultBackend": "Receives the requests that match no rule.",
        "ingressClassName": "The IngressClass, which names the controller that serves the routes.",
        "rules": "The routes, by host.",
        "tls": "The certificates for HTTPS.",
    },
    "IngressTLS": {
        "": "A certificate for some hosts.",
        "hosts": "The names that the certificate is for.",
        "secretName": "The Secret with the certificate and its key.",
    },
    "IngressRule": {
        "": "The routes of one host.",
        "host": "A DNS name, whose first label may be `*`. If it is empty, the rule matches every host.",
        "http": "The routes of HTTP requests.",
    },
    "HTTPIngressRuleValue": {
        "": "The routes of HTTP requests.",
        "paths": "The routes, by path.",
    },
    "HTTPIngressPath": {
        "": "The route of one path.",
        "backend": "Receives the requests.",
        "path": "The path, which begins with a slash.",
        "pathType": "How the path is compared: Exact, Prefix (whole segments) or ImplementationSpecific.",
    },
    "IngressBackend": {
        "": "Where requests go: to a Service or to another object.",
        "resource": "An object in the same namespace that the controller knows how to serve.",
        "service": "A port of a Service in the same namespace.",
    },
    "IngressServiceBackend": {
        "": "A port of a Service.",
        "name": "The Service's name.",
        "port": "The Service's port.",
    },
    "ServiceBackendPort": {
        "": "A port of a Service, by name or by number.",
        "name": "The port's name.",
        "number": "The port's number.",
    },
    "IngressStatus": {
        "": "The state of an Ingress, as reported by its controller.",
        "loadBalancer": "Where the routes are served.",
    },
    "IngressLoadBalancerStatus": {
        "": "Where the routes of an Ingress are served.",
        "ingress": "The addresses.",
    },
    "IngressLoadBalancerIngress": {
        "": "One address of an Ingress.",
        "hostname": "A DNS name.",
        "ip": "An IP address.",
        "ports": "The state of each port.",
    },
    "IngressPortStatus": {
        "": "The state of one port.",
        "error": "Why the port is not served, as a machine-readable word in CamelCase.",
        "port": "The port's number.",
        "protocol": "TCP, UDP or SCTP.",
    },
    "IngressClass": {
        "": "Names the controller that serves the Ingresses of this class.",
    },
    "IngressClassSpec": {
        "": "The controller of a class, and its settings.",
        "controller": "The controller's name, such as example.com/ingress. It cannot change.",
        "parameters": "An object with settings for the controller.",
    },
    "IngressClassParametersReference": {
        "": "Names the object with the settings of a class.",
        "apiGroup": "The object's API group; absent for the core group.",
        "kind": "The object's kind.",
        "name": "The object's name.",
        "namespace": "The object's namespace, for the scope Namespace.",
        "scope": "Cluster (the default) or Namespace.",
    },
    "NetworkPolicy": {
        "": "Restricts the connections that the selected pods may accept and open.",
    },
    "NetworkPolicySpec": {
        "": "The pods to which the policy applies, and their allowed connections.",
        "egress": "The connections that the pods may open.",
        "ingress": "The connections that the pods may accept.",
        "podSelector": "The pods of the namespace that the policy is for. An empty selector means all.",
        "policyTypes": "The directions that are restricted. The default is Ingress, plus Egress if the "
        "policy has egress rules.",
    },
    "NetworkPolicyIngressRule": {
        "": "Allows incoming connections that match both a port and a peer.",
        "from": "The sources. An empty list means all.",
        "ports": "The pods' own ports. An empty list means all.",
    },
    "NetworkPolicyEgressRule": {
        "": "Allows outgoing connections that match both a port and a peer.",
        "ports": "The destinations' ports. An empty list means all.",
        "to": "The destinations. An empty list means all.",
    },
    "NetworkPolicyPort": {
        "": "A port, or a range of ports.",
        "endPort": "The last port of a range that begins at `port`.",
        "port": "A number, or the name of a container's port. If it is unset, all ports match.",
        "protocol": "TCP (the default), UDP or SCTP.",
    },
    "NetworkPolicyPeer": {
        "": "The peer of a connection: a set of pods, or a block of addresses.",
        "ipBlock": "A block of addresses. It cannot be combined with podSelector or namespaceSelector.",
        "namespaceSelector": "Namespaces by their labels.",
        "podSelector": "Pods by their labels, in the policy's namespace unless namespaceSelector is set.",
    },
    "IPBlock": {
        "": "A block of IP addresses, with optional exceptions.",
        "cidr": "The block, such as 10.0.0.0/16.",
        "except": "Smaller blocks within it that are excluded.",
    },
}
