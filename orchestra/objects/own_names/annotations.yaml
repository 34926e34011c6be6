# Describes every name under orchestra.dev/ in the product's source. The masters refuse any other name, and a name in
# another place. After a change, run ./scripts/reference, which generates docs/reference/annotations.md. The texts are
# Markdown. A section's `form` is annotation or label, unless it has names of other things. The fields of a name:
#
#   where          the kinds that have it. The masters read each capitalized word as a kind, a name in backticks after
#                  it as the only object, `workload` as all kinds with pods, and `any object`. A beginning such as
#                  `label of` or `annotation or label of` replaces the section's form.
#   by             who sets it. What only a command sets may be copied to any object.
#   means          its meaning and its values
#   see            optional: the section of the manual that says more, relative to docs/
#   suffix         optional, for a prefix: a placeholder for the rest of the name
#   values         optional: all valid values, separated by spaces
#   per_container  optional: NAME.CONTAINER is valid too
introduction: |
  These are all names under `orchestra.dev/` that you can set or see. Kubernetes' own annotations and labels keep
  their meaning. [Ingress](../how-to/ingress.md#annotations) lists the annotations of other ingress controllers
  that Orchestra understands.

  **Any other name is an error**, and so is a name in a place where it has no effect. Orchestra checks annotations,
  labels and a pod's choice of nodes, also in templates and custom resources. What is already stored only causes a
  warning: in an update, a rollback or a restore, and in the objects that controllers make from it.

  `CONTAINER` stands for the name of a container, and `NETWORK` for that of a Compose network. The ServiceCIDR
  `kubernetes` holds [the cluster's address settings](addresses.md#change-a-range), which the *first master* saves
  when a new cluster starts.
# Literals that the page leaves out, with the reason.
unlisted:
  orchestra.dev/compose-: a prefix that the labels of a Compose file may not have
  orchestra.dev/dns-zone: the type of the Secrets that describe DNS zones
  orchestra.dev/fault: an annotation of audit events, which describes the injected fault
  orchestra.dev/notification: the type of the Secrets that describe destinations of notifications
  orchestra.dev/holder: a claim inside ServiceAccount tokens
  orchestra.dev/requester: a claim inside ServiceAccount tokens
  orchestra.dev/snapshot-protection: the finalizer of a VolumeSnapshot
sections:
- title: Annotations that you set
  form: annotation
  introduction: An annotation of a pod usually goes into the pod template of its workload.
  names:
    orchestra.dev/at-most-one:
      where: Pod, VolumeAttachment
      values: true pinned false
      by: you, or the StatefulSet controller
      means: >-
        `"true"`: the pod never runs at the same time as its replacement, because a node that loses contact
        with the masters stops the pod. `"pinned"`: the pod keeps running
        when its node loses contact, and is replaced only after it has stopped. `"false"`: no such
        protection, and the pod is evicted from a lost node at once. The leader also
        sets `"true"` on a VolumeAttachment that only such pods use.
      see: how-to/workloads.md#at-most-one-pod-per-ordinal
    orchestra.dev/max-pause:
      where: annotation or label of a PersistentVolumeClaim, PersistentVolume, Pod
      by: you
      means: >-
        How long pods may be paused for a consistent copy, such as `10s`. The default is `5m`. On a pod, it
        applies to backups of the host folders that it mounts.
      see: how-to/volume-copies.md#the-pause
    orchestra.dev/certificate:
      where: Ingress, Gateway, ListenerSet
      values: acme cluster auto none
      by: you, or `orchestra expose`
      means: >-
        Requests HTTPS certificates, and names their issuer. `acme`: an ACME certificate authority (CA), by
        default Let's Encrypt. `cluster`: the cluster's own CA. `auto`: `cluster` if all of the certificate's
        hosts are under `localhost`, `local`, `localdomain`, `lan`, `home`, `home.arpa`, `corp`, `internal`,
        `test` or `example`, and otherwise `acme`. `none`: no certificate.
      see: how-to/https.md
    orchestra.dev/certificate-retry:
      where: Ingress, Gateway, ListenerSet
      by: you, or `orchestra certificate`
      means: A new value ends the back-off after a failed attempt to get a certificate.
      see: how-to/https.md#rate-limits-and-retries
    orchestra.dev/dns-test:
      where: Secret of a zone
      by: you, or `orchestra certificate dns add`
      means: >-
        With `requested`, the cluster tests the zone's credentials, and replaces the value with `passed`, or with
        `failed:` and the cause.
      see: how-to/dns-challenges.md#add-a-zone
    orchestra.dev/cluster-domain:
      where: ServiceCIDR `kubernetes`
      by: the first master, then you
      means: The cluster's DNS domain, such as `cluster.local`.
      see: reference/addresses.md#change-a-range
    orchestra.dev/depends-on:
      where: Pod
      by: you, or `orchestra compose`
      means: >-
        A JSON list of the workloads that the pod waits for before it is scheduled, with entries such as
        `{"kind": "Job", "name": "migrate", "condition": "completed"}`. You must also give the pod the
        scheduling gate `orchestra.dev/start-order`.
      see: concepts/scheduling.md#start-order
    orchestra.dev/devices:
      where: Pod
      per_container: true
      by: you
      means: >-
        The paths of the node's devices that the containers may use, such as `/dev/ttyUSB0`, separated by
        commas. As `orchestra.dev/devices.CONTAINER`, it applies to one container.
      see: concepts/nodes.md#devices
    orchestra.dev/disabled:
      where: IngressClass
      values: true false
      by: you
      means: With `"true"`, Orchestra serves none of the Ingresses of this class.
      see: how-to/ingress.md#other-controllers
    orchestra.dev/trusted-namespaces:
      where: Ingress, Middleware, TLSOption, ServersTransport
      by: you
      means: >-
        The other namespaces, separated by commas, whose routes may take requests from this Ingress's protected
        paths, or lead to its Services. `"*"` stands for all. On one of Traefik's objects, they are the namespaces
        whose Ingresses may use it together with its Secrets.
      see: how-to/ingress.md#protected-paths
    orchestra.dev/sign-in:
      where: Ingress, HTTPRoute or GRPCRoute
      by: you
      means: >-
        Who may use the application, after signing in through the cluster's OpenID Connect provider: a list such as
        `group:family, user:ada@example.com`, or `any` for every user of the provider.
      see: how-to/protected-applications.md
    orchestra.dev/sign-in-ttl:
      where: Ingress, HTTPRoute or GRPCRoute
      by: you
      means: How long a user stays signed in to the application, from `10m` to `720h`. The default is `12h`.
      see: how-to/protected-applications.md#sessions
    orchestra.dev/dashboard-url:
      where: the Ingress `kube-system/orchestra-dashboard`
      by: "`orchestra dashboard publish`"
      means: The URL at which browsers reach the dashboard, as `https://HOST` or `https://HOST:PORT`.
      see: how-to/dashboard.md#publishing-the-dashboard
    orchestra.dev/access-log:
      where: Ingress, HTTPRoute or GRPCRoute
      by: you
      means: >-
        With `"true"`, the proxy logs all requests of this route. With `"false"`, it logs only failed requests,
        even if the cluster's settings log all routes.
      see: how-to/ingress-monitoring.md#access-logs
    orchestra.dev/dns-aliases:
      where: Service
      by: you, or `orchestra compose`
      means: Further DNS names for the Service, separated by commas. They belong to the Service's namespace.
      see: reference/dns.md#aliases
    orchestra.dev/docker-options:
      where: Pod
      by: you, or `orchestra compose`
      means: >-
        A JSON object with options for each container that should behave as under Docker, such as a Docker
        health check, a user given by name, or ulimits. It cannot be changed on an existing pod.
      see: reference/docker-options.md
    orchestra.dev/docker-socket:
      where: Pod
      by: you, or `orchestra compose`
      means: >-
        The name of an `emptyDir` volume, in which the node serves the read-only part of Docker's API as the file
        `docker.sock`. Mount that file with `subPath`.
      see: how-to/docker-socket.md
    orchestra.dev/exclusive:
      where: Pod
      values: true false
      by: you, or `orchestra compose`
      means: >-
        With `"true"`, the pod is not scheduled until the pods that it replaces have stopped. Those are the
        pods with its value of the label `orchestra.dev/compose-service` that are terminating, differ from it
        in the label `orchestra.dev/config-hash`, or have a different owning controller. You must also give
        the pod the scheduling gate `orchestra.dev/start-order`.
      see: concepts/scheduling.md#one-pod-at-a-time-on-the-same-data
    orchestra.dev/host-ip:
      where: Service
      by: you, or `orchestra compose`
      means: >-
        The only IP address at which a Service with `loadBalancerClass: orchestra.dev/host-ports` answers.
      see: how-to/load-balancers.md#publish-ports-on-every-node
    orchestra.dev/ports-suspended:
      where: Service
      by: you, or `orchestra compose`
      means: >-
        The leader sets `job-finished` for a Compose service that has exited. With that or `true`, no node
        serves the ports of a Service with `loadBalancerClass: orchestra.dev/host-ports`,
        so that others can take them.
      see: reference/compose.md#stopped-containers
    orchestra.dev/exposure:
      where: Service, Ingress, Gateway, HTTPRoute, GRPCRoute, TLSRoute, TCPRoute, a Pod or workload
      values: public private
      by: you, `orchestra exposure`, or `orchestra compose`
      means: >-
        `private`: its ports and host names answer only clients in private ranges, the LAN, the cluster and
        the trusted networks. `public`: they answer anybody, on every node. A private Gateway keeps all its
        routes private.
      see: how-to/exposure.md#make-something-public-or-private
    orchestra.dev/trusted-networks:
      where: ServiceCIDR `kubernetes`
      by: you, or `orchestra exposure`
      means: >-
        The public addresses and CIDRs, separated by commas, whose clients may use private ports and host
        names.
      see: how-to/exposure.md#who-counts-as-private
    orchestra.dev/routed-networks:
      where: ServiceCIDR `kubernetes`
      by: you, or `orchestra exposure`
      means: >-
        The addresses and CIDRs, separated by commas, of machines outside the cluster that may reach pods and
        cluster IPs through a route to a node.
      see: how-to/exposure.md#who-counts-as-private
    orchestra.dev/encryption:
      where: ServiceCIDR `kubernetes`
      by: the first master, and `orchestra mesh encrypt`
      means: >-
        Which traffic between nodes goes through WireGuard: `off`, `sites` or `all`. Without it, none does.
      see: how-to/sites.md#choose-what-is-encrypted
    orchestra.dev/mesh-cidr:
      where: ServiceCIDR `kubernetes`
      by: the first master with `--mesh-cidr`, the leader, or you
      means: >-
        The range of the nodes' addresses in the WireGuard mesh. It can change only while the encryption is
        `off`.
      see: reference/addresses.md
    orchestra.dev/api-ip-family:
      where: ServiceCIDR `kubernetes`
      by: the first master, or you
      means: >-
        `IPv4` or `IPv6`: the IP family of the masters' addresses, and so of the Service `kubernetes`. It is
        absent if that is the cluster's primary family.
    orchestra.dev/load-balancer-pool:
      where: ServiceCIDR `kubernetes`
      by: a master with `--load-balancer-pool`, or you
      means: >-
        The *pool* from which LoadBalancer Services get their addresses: a comma-separated list of CIDRs,
        single addresses and ranges such as `192.168.1.240-192.168.1.250`.
      see: how-to/load-balancers.md#give-a-service-an-address-from-a-pool
    orchestra.dev/node-files:
      where: Pod
      by: you
      means: >-
        A container without an image runs programs of the node, and by default sees the node's files through
        a writable overlay. With the value `live`, it gets a read-only view instead, which shows changes of
        those files immediately.
      see: concepts/containers.md#containers-without-an-image
    orchestra.dev/node-ports:
      where: GatewayClass
      by: you
      means: >-
        The ports at which Gateways may listen on the nodes' own addresses, separated by commas. The default
        is `80,443`.
      see: how-to/gateways.md#addresses
    orchestra.dev/pod-cidr-limits:
      where: ServiceCIDR `kubernetes`
      by: the first master, then you
      means: >-
        The widest CIDR, such as `10.192.0.0/10`, to which the masters enlarge a range of
        `orchestra.dev/pod-cidrs` that has run out of addresses.
      see: reference/addresses.md#pod-subnets
    orchestra.dev/pod-cidrs:
      where: ServiceCIDR `kubernetes`
      by: the masters, or you
      means: The CIDRs from which each node gets a subnet for its pods.
      see: reference/addresses.md#change-a-range
    orchestra.dev/rebalance:
      where: Pod
      values: true false
      by: you
      means: >-
        With `"false"`, the pod is never evicted by rebalancing, which spreads running pods over the nodes
        like Kubernetes' descheduler.
      see: how-to/maintenance.md#rebalance
    orchestra.dev/replace-interrupted-pods:
      where: Job
      by: you, or `orchestra compose`
      means: >-
        With `"true"`, a pod that is deleted, evicted or ended by a reboot is replaced, and counts neither as
        a success nor as a failure.
      see: how-to/workloads.md#when-work-can-run-twice
    orchestra.dev/resumes-after-reboot:
      where: Pod
      by: the Job controller
      means: >-
        With `"true"`, the containers that a reboot has ended start again with their files, whatever their
        restart policy.
      see: reference/compose.md#workloads
    orchestra.dev/auto-remove:
      where: Pod
      by: you, and `orchestra compose run --rm`
      means: With `true`, the pod is deleted once it has finished.
      see: reference/compose.md#one-off-containers
    orchestra.dev/await-attach:
      where: Pod
      by: you, `orchestra run` and `orchestra compose run`
      means: >-
        The name of a container whose output and exit wait up to 10 s for the first client that attaches. Whoever
        may attach to it may also send it signals.
      see: reference/kubectl.md#attached-output
    orchestra.dev/restart-requested:
      where: Pod
      per_container: true
      by: you
      means: >-
        A new value restarts the pod's containers without replacing the pod. As
        `orchestra.dev/restart-requested.CONTAINER`, it restarts one container.
      see: reference/docker-options.md#restarting-a-container-in-place
    state.orchestra.dev/:
      where: Pod, and condition of a Pod
      by: you, or `orchestra compose`
      means: >-
        `stopped`, `paused` or `no-restart`, for a container with Docker options. The agent answers with the
        condition.
      see: reference/docker-options.md#stopping-pausing-and-signals
      suffix: CONTAINER
    signal.orchestra.dev/:
      where: Pod
      by: you, or `orchestra compose`
      means: >-
        A signal such as `SIGHUP`, optionally followed by a space and any text. Each new value sends it to a
        container with Docker options.
      see: reference/docker-options.md#stopping-pausing-and-signals
      suffix: CONTAINER
    orchestra.dev/stop-timeout:
      where: Pod
      by: you, or `orchestra compose`
      means: >-
        The grace period in seconds for the stops and restarts that annotations request.
      see: reference/docker-options.md#stopping-pausing-and-signals
    orchestra.dev/stopped-containers:
      where: Deployment, StatefulSet, DaemonSet, Job
      by: you, or `orchestra compose`
      means: >-
        The containers, separated by commas, that are stopped in each new pod of the workload.
      see: reference/compose.md#stopped-containers
    orchestra.dev/sleep-after:
      where: Deployment, StatefulSet, ReplicaSet, ReplicationController
      by: you
      means: >-
        The time without traffic, such as `10m`, after which the workload is scaled to zero. The next
        connection to its Service starts it again.
      see: how-to/scale-to-zero.md
    orchestra.dev/space:
      where: StorageClass
      by: you
      means: >-
        How a new claim's size is checked against a node's disk. `measured` (the default): it must fit into
        the free space. `reserved`: it must also fit into the disk's size minus the declared sizes of the
        `measured` and `reserved` volumes there. `unchecked`: no check.
      see: how-to/volumes.md#free-space
    orchestra.dev/backup:
      where: annotation or label of a PersistentVolumeClaim, PersistentVolume, Pod
      values: true false
      by: you
      means: >-
        `"true"` or `"false"`: whether backups save the volume, or the pod's writable host paths.
      see: how-to/backups.md#choose-what-is-saved
    orchestra.dev/backup-command:
      where: annotation or label of a Pod
      by: you
      means: >-
        A command whose standard output each backup saves.
      see: how-to/backups.md#dumps
    orchestra.dev/backup-container:
      where: annotation or label of a Pod
      by: you
      means: >-
        The container in which the dump command runs.
      see: reference/backups.md#host-paths-and-dumps
    orchestra.dev/backup-exclude:
      where: annotation or label of a PersistentVolumeClaim, PersistentVolume, Pod
      by: you
      means: >-
        Patterns of the files that backups leave out of the volume, or of the pod's host paths.
      see: how-to/backups.md#choose-what-is-saved
    orchestra.dev/backup-paths:
      where: annotation or label of a Pod
      by: you
      means: >-
        The pod's writable host paths that backups save even if they belong to the system.
      see: how-to/backups.md#choose-what-is-saved
    orchestra.dev/backup-skip-paths:
      where: annotation or label of a Pod
      by: you
      means: >-
        The pod's host paths that backups leave out.
      see: how-to/backups.md#choose-what-is-saved
    orchestra.dev/backup-timeout:
      where: annotation or label of a Pod
      by: you
      means: >-
        How long the dump command may take. The default is `1h`.
      see: reference/backups.md#host-paths-and-dumps
    orchestra.dev/unlimited-size:
      where: PersistentVolumeClaim, PersistentVolume
      by: you, or `orchestra compose`
      means: >-
        With `"true"` on a new claim, its volume gets no file system quota, so it can grow beyond the
        requested size. The volume inherits the annotation.
      see: how-to/volumes.md#size
- title: Labels that you set
  form: label
  names:
    orchestra.dev/awaits-home:
      where: Node
      values: "true"
      by: the masters
      means: >-
        The last node at home has been deleted, and this public node still gets nothing that stays at home. The
        label is removed when a node at home joins.
      see: how-to/sites.md#what-stays-at-home
    orchestra.dev/home:
      where: Node
      values: true false
      by: you
      means: >-
        With `true`, a public node counts as a machine at home, and gets the pods, Secrets, volumes and TLS keys of
        private applications.
      see: how-to/sites.md#what-stays-at-home
    orchestra.dev/proxy:
      where: Node
      values: true false
      by: you
      means: >-
        If any node has the value `true`, only such nodes run the proxy for Ingresses and Gateways. A node
        with `false` never does.
      see: how-to/ingress.md#addresses
    orchestra.dev/shape:
      where: Node
      by: you, with the agent's `--labels`
      means: The name of the node's shape (its machine type) for the node autoscaler.
      see: how-to/nodes-by-demand.md#write-a-provider
    orchestra.dev/site:
      where: Node
      by: the masters, or you
      means: >-
        The node's site. Unless the encryption is `off`, the masters set this label when a node registers.
        They keep a value that you have set.
      see: how-to/sites.md#correct-a-nodes-site
- title: Labels that describe a node
  form: label
  introduction: Use them in node selectors and node affinity.
  names:
    orchestra.dev/arch-variant:
      where: Node
      by: the agent
      means: "On a 32-bit Arm node only: the architecture's version, `v6`, `v7` or `v8`."
      see: how-to/pushing.md#which-nodes-it-runs-on
    orchestra.dev/cgroups:
      where: Node
      by: the agent
      means: "The cgroup version that the agent uses: `v1`, `v2` or `none`."
    orchestra.dev/host-network:
      where: Node
      by: the agent
      means: >-
        Present if the node's `hostNetwork` pods use a network namespace that belongs to the node, and not
        the machine's. That can be the case under `orchestra up`, where several nodes share a machine.
      see: getting-started/local-cluster.md#use-hostnetwork-and-hostport
    orchestra.dev/libc:
      where: Node, image
      by: the agent, `orchestra push`
      means: >-
        The node's C library, such as `glibc-2.36`. On an image: the C library that the image's Python
        packages need.
      see: how-to/pushing.md#which-nodes-it-runs-on
    orchestra.dev/model:
      where: Node
      by: the agent
      means: The model of the board, such as that of a Raspberry Pi, if the machine reports one.
    orchestra.dev/network:
      where: Node
      by: the agent
      means: >-
        `pods`: each pod has its own IP address. `vxlan`: the same, but other nodes reach these addresses
        only through a VXLAN tunnel. `host`: all pods share the node's address.
      see: concepts/network.md
    orchestra.dev/public-address:
      where: Node
      by: the agent
      means: >-
        `own`: the machine has a public address on one of its devices. `forwarded`: the agent has the flag
        `--public-address`. `none`: neither.
      see: how-to/exposure.md#the-defaults
    orchestra.dev/python:
      where: Node, image
      by: the agent, `orchestra push`
      means: >-
        The version of the node's `python3`, or `none`. On an image: the version that its Python packages
        need.
      see: how-to/pushing.md#which-nodes-it-runs-on
    orchestra.dev/runtime:
      where: Node
      by: the agent
      means: >-
        `namespaces` if the node isolates containers in Linux namespaces, and `host` if its pods are plain
        process groups.
      see: concepts/nodes.md#without-namespaces
    orchestra.dev/user:
      where: Node
      by: the agent
      means: The user ID of an agent that does not run as root.
      see: how-to/rootless.md
    orchestra.dev/user-ids:
      where: Node
      by: the agent
      means: >-
        On a node whose agent does not run as root: containers can run as any user ID below this number.
      see: how-to/rootless.md#users-and-files
    orchestra.dev/no-images:
      where: Node
      by: the agent
      means: Present if the machine denies the agent namespaces, so that containers with an image do not start.
      see: concepts/nodes.md#without-namespaces
    orchestra.dev/docker-options-revision:
      where: Node
      by: the agent
      means: Rises when agents learn further Docker options. `orchestra compose` uses those only if all nodes know them.
      see: reference/docker-options.md
    orchestra.dev/user-namespaces:
      where: Node
      by: the agent
      means: "Present if the node can run pods with `hostUsers: false`."
      see: how-to/restrictions.md#user-namespaces
- title: Gates, conditions, classes and controllers
  introduction: Orchestra has no taints of its own. It uses those of Kubernetes.
  names:
    orchestra.dev/gateway:
      where: "`controllerName` of a GatewayClass"
      by: you, or the leader
      means: Selects the built-in controller for Gateways.
      see: how-to/gateways.md
    orchestra.dev/Replaceable:
      where: condition of a Pod
      by: the leader
      means: >-
        True while the pod's node is silent, and the pod gets a temporary replica (reason `NodeSilent` or
        `NodeFlapping`) or its mirrored volume may fail over (`VolumeFailover`).
      see: concepts/node-failures.md#temporary-replicas
    health.orchestra.dev/:
      where: condition of a Pod
      by: the agent
      means: >-
        The result of a container's Docker health check. Its reason is `Starting`, `Healthy`, `Unhealthy` or
        `NoHealthCheck`.
      see: reference/docker-options.md#health-checks
      suffix: CONTAINER
    orchestra.dev/host-ports:
      where: "`loadBalancerClass` of a Service"
      by: you, or `orchestra compose`
      means: The Service answers at its own port numbers on every node, and needs no address pool.
      see: how-to/load-balancers.md#publish-ports-on-every-node
    orchestra.dev/ingress:
      where: "`controller` of an IngressClass"
      by: you, or the leader
      means: Selects the built-in ingress controller.
      see: how-to/ingress.md#other-controllers
    orchestra.dev/local:
      where: "`provisioner` of a StorageClass"
      by: you, or the leader
      means: Selects the built-in provisioner, whose volumes are folders on a node's disk.
      see: how-to/volumes.md#classes
    orchestra.dev/start-order:
      where: scheduling gate of a Pod
      by: you, or `orchestra compose`
      means: >-
        Holds the pod until its annotations `orchestra.dev/depends-on` and `orchestra.dev/exclusive` are
        satisfied. The leader then removes the gate.
      see: concepts/scheduling.md#start-order
- title: Annotations that Orchestra writes
  form: annotation
  introduction: They hold the state of controllers. Read them, but do not edit them.
  names:
    orchestra.dev/agent-labels:
      where: Node
      by: the leader
      means: >-
        The keys of the labels that the agent has set, so that they can be removed without touching yours.
    orchestra.dev/agent-resources:
      where: Node
      by: the leader
      means: >-
        The extended resources that the agent has set, so that they can be removed without touching yours.
      see: how-to/devices.md#extended-resources
    orchestra.dev/backup-choices:
      where: Namespace
      by: "`orchestra backup include` and `exclude`"
      means: The applications and data that are `included` in backups, `excluded` from them, or `undecided`, as JSON.
      see: how-to/backups.md#choose-what-is-saved
    orchestra.dev/backup-mount:
      where: label of a Pod
      by: the leader
      means: The pod only mounts an NFS or CSI volume for a backup or a restore. Its container never starts.
      see: reference/backups.md#nfs-and-csi-volumes
    orchestra.dev/cdi-devices:
      where: Node
      by: the leader
      means: The first 256 devices in the node's CDI specs, except those of vendors that begin with `k8s.`.
      see: how-to/devices.md#cdi
    orchestra.dev/device-resources:
      where: Node
      by: the leader
      means: >-
        The extended resources that come from the node's device plugins.
      see: how-to/devices.md#device-plugins
    orchestra.dev/asleep:
      where: Deployment, StatefulSet, ReplicaSet, ReplicationController
      by: the leader
      means: >-
        Present while the workload is scaled to zero because of `orchestra.dev/sleep-after`. It holds the
        number of replicas with which the workload starts again.
      see: how-to/scale-to-zero.md
    orchestra.dev/certificate-sha256:
      where: Secret
      by: the leader
      means: >-
        The hash of the `tls.crt` that Orchestra has written, by which it notices that somebody else has
        replaced the certificate.
      see: how-to/https.md
    orchestra.dev/certificate-status:
      where: Ingress, Gateway, ListenerSet
      by: the leader
      means: A JSON list with the state of each requested certificate.
      see: how-to/https.md#check-a-certificate
    orchestra.dev/control-plane-label-added:
      where: Node
      by: the leader
      means: >-
        Orchestra has given the node the label `node-role.kubernetes.io/control-plane`, and does not add it
        again after you remove it.
    orchestra.dev/backend-namespace:
      where: EndpointSlice
      by: the Gateway controller
      means: >-
        The namespace of the UDPRoute's backend from which the slice's endpoints are copied. Only a cluster-admin may write such a slice.
    orchestra.dev/endpoint-weight:
      where: EndpointSlice
      by: the Gateway controller
      means: >-
        How many shares of a UDPRoute's flows each endpoint of the slice gets. The traffic policy `Local` does not apply to such a slice.
      see: how-to/gateways.md#tls-tcp-and-udp-routes
    orchestra.dev/exposure-scope:
      where: Service, Ingress, HTTPRoute, GRPCRoute, TLSRoute, TCPRoute, a Pod or workload with hostPorts
      by: the masters
      means: >-
        What the cluster was when the object's ports or host names were created, so that a node that joins
        later does not make them public. `lone`: one machine with a public address of its own. `public`: it had
        a public node. `sites:A,B`: it had only these sites, and no public node. `NAME=SCOPE` follows for
        each host name that was added under another scope. `-` is the default scope.
      see: how-to/exposure.md#the-defaults
    orchestra.dev/exempt-settings:
      where: a workload
      by: the masters
      means: Settings that its pods may keep although new pods are refused for them, such as a missing ServiceAccount.
      see: reference/manifests.md#objects-that-are-stored-invalid
    orchestra.dev/invalid-template:
      where: ControllerRevision
      by: the masters
      means: A client has created the revision with an invalid pod template, so no workload can be rolled back to it.
      see: reference/manifests.md#objects-that-are-stored-invalid
    orchestra.dev/default-exposure-scope:
      where: ServiceCIDR `kubernetes`
      by: the first master
      means: The scope of the objects that lack `orchestra.dev/exposure-scope`.
      see: how-to/exposure.md#the-defaults
    orchestra.dev/inherited-exposure:
      where: ServiceCIDR `kubernetes`
      by: the masters, in an upgrade
      means: >-
        The sites of a cluster from before private ports. Their nodes keep serving the objects from that time
        to anybody, and keep pods and cluster IPs open, until this annotation is removed.
      see: how-to/exposure.md#after-an-upgrade
    orchestra.dev/inherited-exposure-until:
      where: ServiceCIDR `kubernetes`
      by: the masters, in an upgrade
      means: When the youngest node of that time joined, in Unix seconds. A public node that joined later inherits nothing.
      see: how-to/exposure.md#after-an-upgrade
    orchestra.dev/fleet-labels:
      where: Node
      by: "`orchestra fleet`"
      means: >-
        The keys of the labels that came from the inventory, so that they can be removed without touching
        yours.
      see: reference/inventory.md#yaml
    orchestra.dev/former-load-balancer-pool:
      where: ServiceCIDR `kubernetes`
      by: the masters
      means: >-
        Earlier values of `orchestra.dev/load-balancer-pool`, while Services still have addresses from them.
      see: reference/addresses.md#change-a-range
    orchestra.dev/given:
      where: the Service of the built-in proxy
      by: the leader
      means: >-
        Lists which of this Service's settings (labels, annotations and the requested IP address) come from
        Orchestra, so that they can be removed without touching yours.
    orchestra.dev/haproxy-version:
      where: the Pod of the built-in proxy
      by: the agent
      means: The version of HAProxy that the pod runs.
      see: reference/proxy.md
    orchestra.dev/issuer:
      where: Secret
      by: the leader
      means: >-
        The issuer of the certificate: `cluster` for the cluster's own CA, or the directory URL of an ACME
        CA.
      see: how-to/https.md
    orchestra.dev/namespaced-resources:
      where: APIService
      by: the leader
      means: >-
        The namespaced resources of the aggregated API server, separated by commas. While that server is
        down, it blocks the deletion of namespaces only if its APIService has this annotation.
      see: how-to/aggregation.md#when-a-server-is-unavailable
    orchestra.dev/long-lease:
      where: Pod, VolumeAttachment
      values: true false
      by: the leader, or you
      means: >-
        With `"true"`, the pod stops when its node's long lease expires, and can then be replaced. Only pods
        with a lease may use a VolumeAttachment that has this annotation.
      see: concepts/node-failures.md#the-long-lease
    orchestra.dev/long-lease-terms:
      where: Node
      by: the leader
      means: The duration of the node's long lease in milliseconds, followed by the names of its witnesses.
      see: concepts/node-failures.md#the-long-lease
    orchestra.dev/own-toleration:
      where: Pod
      by: admission
      means: >-
        Present if the pod's manifest has a toleration for unreachable nodes that equals the one that
        admission adds by default (300 s). Fast failover overrides only a toleration that admission has added.
      see: reference/manifests.md#admission
    orchestra.dev/pod-security:
      where: Pod
      by: admission
      means: >-
        The Pod Security level, `baseline` or `restricted`, that the namespace enforced when the pod was
        admitted. An update of the pod cannot remove the annotation.
      see: how-to/roles.md#pod-security
    orchestra.dev/reboot:
      where: Node
      by: "`orchestra node reboot`, the leader"
      means: The request for a reboot, and its progress.
      see: how-to/maintenance.md#reboot
    orchestra.dev/scale-down:
      where: Node
      by: the leader
      means: >-
        The node autoscaler is removing the node. The value is `STAGE since TIME`, with the current step of
        the removal and the time at which that step began.
      see: how-to/nodes-by-demand.md#keep-a-node-from-being-removed
    orchestra.dev/shared-writer:
      where: Pod
      by: the leader
      means: >-
        The pod started as one of several replicas that write to a shared volume. Even as the last replica, it
        is replaced five minutes after the loss of its node, without a lease.
      see: concepts/node-failures.md
    orchestra.dev/site-lease:
      where: Node
      by: the leader
      means: >-
        For how many milliseconds the node may keep its at-most-one pods running while its site is cut off,
        followed by the names of the nodes that can confirm such a cut.
      see: concepts/node-failures.md#when-a-site-is-cut-off
    orchestra.dev/stands-in-for:
      where: Pod
      by: the ReplicaSet controller
      means: >-
        The name of a pod on a silent node. This pod was created as its temporary replica.
      see: concepts/node-failures.md#temporary-replicas
    orchestra.dev/stopped-by-job:
      where: Pod
      by: the leader
      means: >-
        The Job controller has deleted the pod, for example because the Job was suspended. The pod counts
        neither as a success nor as a failure.
    orchestra.dev/failed-folders:
      where: Node
      by: the agent
      means: >-
        The folders of volumes whose disks take no writes. `volumes` is the one in the agent's data directory.
      see: how-to/volume-copies.md#a-failed-disk
    orchestra.dev/proxy-sockets:
      where: Node
      by: the agent
      means: >-
        The ports of the node's proxy, and the addresses of its machine. No Service leads a stranger there in
        disguise.
      see: how-to/exposure.md#services-that-lead-to-the-proxy
    orchestra.dev/uplink:
      where: Node
      by: the masters
      means: >-
        The evidence from which the masters have chosen the node's site: its address, its router's MAC address
        and its public address. With `nat`, the internet may reach the node through NAT.
      see: how-to/sites.md#correct-a-nodes-site
    orchestra.dev/wakes:
      where: EndpointSlice
      by: the leader
      means: >-
        The Service's workload has `orchestra.dev/sleep-after`. So nodes watch the Service's traffic, and
        while the workload is scaled to zero, they hold new connections until a pod is ready.
      see: how-to/scale-to-zero.md
    orchestra.dev/previous-run:
      where: Job
      by: the leader
      means: The scheduled time of its CronJob's previous run, by which `status` sees that that has not succeeded.
      see: how-to/doctor.md#what-is-reported
    orchestra.dev/rescheduled:
      where: CronJob
      by: the masters
      means: When one with `startingDeadlineSeconds` was resumed or got another schedule. `status` expects no earlier run.
      see: how-to/doctor.md#what-is-reported
- title: Annotations that Orchestra writes on volumes
  form: annotation
  introduction: Do not edit them, except to remove `orchestra.dev/found`.
  names:
    orchestra.dev/attached-volume:
      where: VolumeAttachment
      by: the leader
      means: >-
        The driver and the handle of the attached CSI volume, as `kubernetes.io/csi/DRIVER^HANDLE`. They
        identify the volume even after its PersistentVolume was deleted.
    orchestra.dev/claim-deleted:
      where: PersistentVolume
      by: the leader
      means: >-
        The volume's claim was deleted, which allows Orchestra to erase the data if the reclaim policy is
        `Delete`. The value is `VOLUME_UID/CLAIM_UID`.
      see: how-to/volumes.md#what-deletes-data
    orchestra.dev/copies:
      where: PersistentVolume
      by: "`orchestra volume`, the leader"
      means: >-
        The record of the volume's snapshots, its replica, and its tasks that copy data, such as a move to
        another node.
      see: how-to/volume-copies.md
    orchestra.dev/missing-copies:
      where: PersistentVolume
      by: the leader
      means: >-
        The snapshots and the replica that their nodes do not find on their disks, as `NODE/FOLDER`.
      see: how-to/volume-copies.md#snapshot-and-restore
    orchestra.dev/moved-to-class:
      where: PersistentVolume, PersistentVolumeClaim
      by: the leader
      means: The class to which `orchestra volume move` has moved the volume, and which its claim takes too.
      see: how-to/volume-copies.md#move
    orchestra.dev/copy-nodes:
      where: PersistentVolume
      by: the leader
      means: The nodes besides the volume's own that have a copy of its data, separated by commas.
      see: how-to/volume-copies.md
    orchestra.dev/degraded:
      where: PersistentVolume
      by: the leader
      means: Why a mirrored volume would not survive the loss of its node right now. A redundant volume does not have it.
      see: how-to/mirrored-volumes.md#what-you-need
    orchestra.dev/overwritten-on:
      where: PersistentVolume
      by: the leader
      means: The nodes that keep data of a mirrored volume which was overwritten after a comparison, separated by commas.
      see: how-to/mirrored-volumes.md#when-the-copies-differ
    orchestra.dev/erase:
      where: PersistentVolume
      by: the leader
      means: If the value is the volume's own UID, every node that has the data or a copy of it erases that.
      see: how-to/volumes.md#what-deletes-data
    orchestra.dev/erased-on:
      where: PersistentVolume
      by: the leader
      means: The nodes that have erased the data, separated by commas.
      see: how-to/volumes.md#what-deletes-data
    orchestra.dev/data-missing:
      where: PersistentVolumeClaim
      by: the leader
      means: Why the claim lacks its data, and how to get it back. No container starts with such a claim.
      see: how-to/volumes.md#missing-data
    orchestra.dev/start-empty:
      where: PersistentVolumeClaim
      by: "`volume start-empty`"
      means: With the claim's uid as its value, the claim goes on without its missing data. The leader then removes it.
      see: how-to/volumes.md#missing-data
    orchestra.dev/undelete:
      where: PersistentVolumeClaim
      by: "`volume undelete`, the leader"
      means: With a deleted claim's uid as its value, its volume is kept for the next claim of that name.
      see: how-to/volumes.md#a-claim-deleted-by-mistake
    orchestra.dev/failure:
      where: PersistentVolume
      by: the leader
      means: Why the volume's node cannot make the volume available.
      see: how-to/volumes.md
    orchestra.dev/found:
      where: PersistentVolume
      by: the leader
      means: >-
        Why to check the volume's data: a failover may have lost writes, a pod wrote to a replaced folder, or a
        node knew a newer state than the store, as after the restore of a backup. `orchestra status` shows it
        until you remove it.
      see: how-to/volumes.md#a-store-that-is-older-than-the-disks
    orchestra.dev/copy-source:
      where: PersistentVolume
      by: the leader
      means: The volume is still being filled with a copy of this PersistentVolume, for a snapshot or a clone.
      see: how-to/volume-snapshots.md
    orchestra.dev/copy-problem:
      where: PersistentVolume
      by: the leader
      means: Why copying from `orchestra.dev/copy-source` keeps failing.
      see: how-to/volume-snapshots.md
    orchestra.dev/hold:
      where: PersistentVolume
      by: the leader
      means: >-
        While it is present, no new pod starts with the volume. The value gives the reason, such as a move to
        another node.
      see: how-to/volume-copies.md#move
    orchestra.dev/link-secret:
      where: PersistentVolume
      by: the leader
      means: >-
        The secret with which the two nodes of a mirrored volume authenticate each other. It is sent only to these nodes, and
        never stored in the cluster.
    orchestra.dev/mirror:
      where: PersistentVolume
      by: the leader
      means: >-
        The record of a mirrored volume, as JSON: its second node, and whether that node's copy is up to date. Do not edit it.
    orchestra.dev/mirror-nodes:
      where: PersistentVolume
      by: the leader
      means: The nodes besides a mirrored volume's own that may have a copy of it, separated by commas.
    orchestra.dev/no-failover:
      where: PersistentVolume
      by: the leader
      means: Why the volume does not fail over to its replica, or would not if its node were lost.
      see: how-to/volume-copies.md#the-class-replicated
    orchestra.dev/provided:
      where: PersistentVolume
      by: the leader
      means: Present once the node has created the volume's folder. The value is the volume's size, such as `1Gi`.
      see: how-to/volumes.md
    orchestra.dev/access:
      where: PersistentVolume
      by: the leader
      means: "`read` while pods have only ever read a volume that Orchestra has not provisioned, and then `written`."
      see: reference/backups.md#nfs-and-csi-volumes
    orchestra.dev/restored-from:
      where: PersistentVolume
      by: a restore
      means: The volume in a backup whose data this one has received.
      see: how-to/restoring.md
    orchestra.dev/restoring:
      where: any object in a namespace
      by: a restore
      means: >-
        The restore of the object is unfinished: a claim still awaits its `data`, or an object its `owners` and status.
        Run the command again. No pod starts with a claim that awaits its data.
      see: how-to/restoring.md
    orchestra.dev/quota:
      where: PersistentVolume
      by: the leader
      means: >-
        `enforced` if the node's file system limits the volume to its size, and otherwise `none`.
      see: how-to/volumes.md#size
    orchestra.dev/replica:
      where: PersistentVolume
      by: the leader
      means: >-
        The state of the replica. `whole`: it has all of the volume's data. `ageing`: pods are using the
        volume, so the replica may lack their latest writes. `owed`: the pods have stopped, but their last
        writes are not copied yet.
      see: how-to/volume-copies.md#the-class-replicated
    orchestra.dev/version:
      where: PersistentVolume
      by: the leader
      means: >-
        Counts the changes of the object, so that a node can correct a store that was restored from a backup.
      see: how-to/volumes.md#a-store-that-is-older-than-the-disks
- title: Labels and annotations of Compose projects
  form: annotation
  introduction: Here, a service is an entry of a Docker Compose file, and not a Kubernetes Service.
  names:
    orchestra.dev/compose-class:
      where: annotation of a PersistentVolumeClaim
      by: "`orchestra compose`"
      means: Present if the claim's StorageClass is specified in the Compose file, and is not just the default.
      see: reference/compose.md#x-orchestra
    orchestra.dev/compose-containers:
      where: annotation of a Pod
      by: "`orchestra compose`"
      means: A JSON object that names the Compose service of each container.
    orchestra.dev/compose-copy-of:
      where: annotation of a Secret or a ConfigMap
      by: "`orchestra compose`"
      means: The path of the copied `file`, from which `orchestra compose restart` renews the content.
      see: reference/compose.md#secrets-and-configs
    orchestra.dev/compose-details:
      where: annotation of a Pod
      by: "`orchestra compose`"
      means: >-
        A JSON object with what Docker's socket shows about the pod's containers, and Kubernetes cannot express,
        such as their exact labels and their `container_name`.
      see: how-to/docker-socket.md
    orchestra.dev/deployers:
      where: annotation of a Pod or a pod template
      by: the masters
      means: The users whose permissions the pod's Docker socket has, and a signature. Clients cannot choose it.
      see: how-to/docker-socket.md#whose-permissions-the-socket-has
    orchestra.dev/compose-files:
      where: label of a Secret
      by: "`orchestra compose`"
      means: The Secret has a copy of the project's Compose files, `.env` and `env_file`s, for backups.
      see: how-to/backups.md#choose-what-is-saved
    orchestra.dev/compose-files-origin:
      where: annotation of a Secret
      by: "`orchestra compose`"
      means: >-
        The machine and the folder to which a restore returns those files. It is removed when anybody but a
        `cluster-admin` writes the Secret.
      see: how-to/restoring.md#compose-files
    compose-folder.orchestra.dev/:
      suffix: HASH
      where: annotation of a Namespace
      by: "`orchestra compose`"
      means: A project's folder and its mount point. A restore writes files there only if `compose-files-origin` agrees.
      see: how-to/restoring.md#compose-files
    orchestra.dev/compose-data:
      where: label of a PersistentVolumeClaim or ConfigMap
      by: "`orchestra compose`"
      means: >-
        `orchestra compose down` keeps the object: a claim with data, or the ConfigMap that records which node
        has the path of each bind mount or device, or which claim replaces a bind mount. With the value `volume`,
        `orchestra compose down --volumes` deletes it. With `permanent`, it stays even then.
      see: reference/compose.md#volumes
    orchestra.dev/compose-external-files:
      where: annotation of a Pod
      by: "`orchestra compose`"
      means: >-
        A hash of the secrets and configs that the pod mounts and that the Compose file marks as `external`.
        It makes `orchestra compose up` replace the pod if they have changed.
      see: reference/compose.md#secrets-and-configs
    orchestra.dev/compose-image-volume:
      where: annotation of a PersistentVolumeClaim
      by: "`orchestra compose`"
      means: >-
        The claim stands for a `VOLUME` instruction in the image's Dockerfile, and not for an entry in the
        Compose file.
      see: reference/compose.md#volumes
    orchestra.dev/compose-internal:
      where: label of a Pod
      by: "`orchestra compose`"
      means: The pod has only `internal` networks, so it resolves no names outside the cluster.
      see: reference/compose.md#names-and-networks
    orchestra.dev/compose-protected:
      where: annotation of a workload
      by: "`orchestra compose`"
      means: >-
        Its substituted values are in Secrets, and its `internal` networks are closed. `orchestra status` names the
        projects whose workloads lack it.
      see: reference/compose.md#substituted-values
    orchestra.dev/compose-names:
      where: annotation of a headless Service
      by: "`orchestra compose`"
      means: >-
        The names, aliases and links of a Compose service, as the containers of Compose projects resolve them.
        A project whose Services lack it is not separated from other projects.
      see: reference/compose.md#names-and-networks
    orchestra.dev/compose-namespace:
      where: label of a project's objects outside its namespace
      by: "`orchestra compose`"
      means: The namespace of the project.
      see: reference/compose.md#names-and-networks
    compose-network.orchestra.dev/:
      where: label of a Pod or a Namespace
      by: "`orchestra compose`, and you on a Namespace"
      means: >-
        The pod belongs to this Compose network. The projects in the namespace may join it although it is
        `internal`.
      see: reference/compose.md#names-and-networks
      suffix: NETWORK
    orchestra.dev/compose-one-off:
      where: label of a Pod
      by: "`orchestra compose run`"
      means: The pod runs one command, and is not one of its service's replicas.
      see: reference/compose.md#one-off-containers
    orchestra.dev/compose-replica-claims:
      where: annotation of a StatefulSet or a Job
      by: "`orchestra compose`"
      means: >-
        A JSON object. For each claim of an anonymous volume in the pod template, it lists the claims that the
        second and later replicas mount instead.
      see: reference/compose.md#volumes
    orchestra.dev/compose-run:
      where: label of a Pod, a Service or a NetworkPolicy; scheduling gate
      by: "`orchestra compose run`"
      means: The random ID by which a one-off pod's own objects select it. The gate holds the pod until they exist.
      see: reference/compose.md#one-off-containers
    orchestra.dev/own-services:
      where: Pod
      by: "`orchestra compose run`"
      means: The Services that the pod owns, and that are deleted as soon as it has finished.
      see: reference/compose.md#one-off-containers
    orchestra.dev/compose-project:
      where: label of all objects of a project
      by: "`orchestra compose`"
      means: The name of the project.
      see: reference/compose.md
    orchestra.dev/compose-service:
      where: label of the objects of a service
      by: "`orchestra compose`"
      means: >-
        The name of the service. `orchestra.dev/exclusive` uses it to find the pods that a pod replaces.
      see: concepts/scheduling.md#one-pod-at-a-time-on-the-same-data
    orchestra.dev/copy:
      where: command of an exec request
      by: "`orchestra compose cp`"
      means: The agent copies files to or from the container.
      see: reference/docker-options.md#commands-in-a-container
    orchestra.dev/start-queued:
      where: annotation of a Pod
      by: "`orchestra compose`"
      means: >-
        The stopped containers that the leader starts once the workloads in `orchestra.dev/depends-on` are
        ready.
      see: reference/compose.md#stopped-containers
    orchestra.dev/predecessors:
      where: annotation of a Job and its pods
      by: "`orchestra compose`"
      means: >-
        The finished pods whose containers' files and logs a new pod takes over.
      see: reference/compose.md#stopped-containers
    orchestra.dev/ports-resumed-at:
      where: annotation of a Service
      by: "`orchestra compose`"
      means: >-
        When suspended ports were published again. A Service that has taken one of them meanwhile keeps it.
      see: reference/compose.md#stopped-containers
    orchestra.dev/compose-left-by-down:
      where: annotation of a PersistentVolumeClaim
      by: "`orchestra compose`"
      means: >-
        The claim is an anonymous volume that its service does not get back after `orchestra compose down`.
      see: reference/compose.md#volumes
    orchestra.dev/compose-stopped:
      where: annotation of a workload, and node selector of a DaemonSet
      by: "`orchestra compose stop` of an earlier release"
      means: >-
        The service was stopped by removing its pods. The annotation has the number of replicas that
        `orchestra compose start` restores. The node selector keeps a DaemonSet's pods off all nodes.
      see: reference/compose.md#stopped-containers
    orchestra.dev/compose-volume:
      where: annotation of a PersistentVolumeClaim
      by: "`orchestra compose`"
      means: Identifies the volume or bind mount of the Compose file for which the claim stands.
      see: reference/compose.md#volumes
    orchestra.dev/compose-first-copy:
      where: annotation of a PersistentVolumeClaim
      by: "`orchestra compose migrate` and `up`"
      means: The copy into this new claim is unfinished, so repeating the command replaces the claim.
      see: getting-started/from-compose.md#moving-over-from-docker
    orchestra.dev/compose-copied-from:
      where: annotation of a PersistentVolumeClaim
      by: "`orchestra compose migrate` and `up`"
      means: >-
        The data comes from a `folder` of the project, or else from Docker. The value then tells whether Docker has
        started the project again since.
      see: getting-started/from-compose.md#moving-over-from-docker
    orchestra.dev/compose-volume-name:
      where: annotation of a PersistentVolumeClaim
      by: "`orchestra compose`"
      means: The `name` of the Compose volume, by which other projects find the claim.
      see: reference/compose.md#volumes-that-projects-share
    orchestra.dev/link-to:
      where: annotation of a PersistentVolume
      by: "`orchestra compose`"
      means: The volume has no data of its own, and gives its claim the files of the named volume.
      see: reference/compose.md#volumes-that-projects-share
    orchestra.dev/inherited:
      where: annotation of a PersistentVolumeClaim
      by: the leader
      means: The claim has taken over this volume, whose files it shared, after the volume's own claim was deleted.
      see: reference/compose.md#volumes-that-projects-share
    orchestra.dev/shared-with:
      where: annotation of a PersistentVolume
      by: the leader
      means: The claims of other namespaces that use the volume's files, which are neither erased nor moved meanwhile.
      see: reference/compose.md#volumes-that-projects-share
    orchestra.dev/config-hash:
      where: label of a Pod
      by: "`orchestra compose`"
      means: >-
        A hash of the service's definition in the Compose file. A pod with `orchestra.dev/exclusive` waits
        for the service's pods that have another hash.
      see: concepts/scheduling.md#one-pod-at-a-time-on-the-same-data
- title: Labels and annotations of images
  names:
    orchestra.dev/keep-seconds:
      where: label of an image
      by: "`orchestra service check`"
      means: A node removes the image when no pod has used it for this many seconds.
      see: how-to/fleet.md#the-final-test
    orchestra.dev/base:
      where: label of an image
      by: "`orchestra push`"
      means: >-
        With `node`, the image's `/app` runs on the node's programs and libraries, and sees no other files. The
        label is honored only for images in the cluster registry.
      see: how-to/pushing.md#base-images
    orchestra.dev/built-by:
      where: label of an image
      by: "`orchestra push`"
      means: >-
        The value is `push` if `orchestra push` has assembled the image.
      see: how-to/pushing.md
    orchestra.dev/built-for:
      where: annotation of an image index
      by: "`orchestra push`"
      means: >-
        The value is `nodes` if the image was built for the platforms that the cluster's nodes had at the
        time of the build.
      see: how-to/pushing.md#which-nodes-it-runs-on
