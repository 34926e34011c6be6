"""What `explain` says of Ingresses, their classes, and NetworkPolicies."""

TRAFFIC_DOCS = {
    "Ingress": {
        "": "Routes HTTP requests from outside the cluster to Services, by host and path.",
    },
    "IngressSpec": {
        "": "The routes of an Ingress.",
        "defaultBackend": "Gets the requests that match no rule.",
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
        "host": "A DNS name, whose first label may be `*`. Empty for every host.",
        "http": "The routes of HTTP requests.",
    },
    "HTTPIngressRuleValue": {
        "": "The routes of HTTP requests.",
        "paths": "The routes, by path.",
    },
    "HTTPIngressPath": {
        "": "The route of one path.",
        "backend": "Gets the requests.",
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
        "port": "Its port.",
    },
    "ServiceBackendPort": {
        "": "A port of a Service, by name or by number.",
        "name": "The port's name.",
        "number": "The port's number.",
    },
    "IngressStatus": {
        "": "What the controller reports of an Ingress.",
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
        "error": "Why the port is not served, in one word for programs.",
        "port": "The port's number.",
        "protocol": "TCP, UDP or SCTP.",
    },
    "IngressClass": {
        "": "A way to serve Ingresses, which they select by name.",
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
        "": "Says which connections some pods may accept and open.",
    },
    "NetworkPolicySpec": {
        "": "The pods of a policy, and what they are allowed.",
        "egress": "The connections that they may open.",
        "ingress": "The connections that they may accept.",
        "podSelector": "The pods of the namespace that the policy is for. An empty selector means all.",
        "policyTypes": "The directions that are restricted. The default is Ingress, and Egress if there are "
        "such rules.",
    },
    "NetworkPolicyIngressRule": {
        "": "Allows incoming connections that match both a port and a peer.",
        "from": "The sources. None means all.",
        "ports": "The pods' own ports. None means all.",
    },
    "NetworkPolicyEgressRule": {
        "": "Allows outgoing connections that match both a port and a peer.",
        "ports": "The destinations' ports. None means all.",
        "to": "The destinations. None means all.",
    },
    "NetworkPolicyPort": {
        "": "A port, or a range of ports.",
        "endPort": "The last port of a range that begins at `port`.",
        "port": "A number, or the name of a container's port. Absent for all ports.",
        "protocol": "TCP (the default), UDP or SCTP.",
    },
    "NetworkPolicyPeer": {
        "": "The other end of a connection: pods, or a block of addresses.",
        "ipBlock": "Addresses. It excludes the two selectors.",
        "namespaceSelector": "Namespaces by their labels.",
        "podSelector": "Pods by their labels, in the policy's namespace unless namespaceSelector is set.",
    },
    "IPBlock": {
        "": "A block of addresses with gaps.",
        "cidr": "The block, such as 10.0.0.0/16.",
        "except": "Smaller blocks inside it that are left out.",
    },
}
