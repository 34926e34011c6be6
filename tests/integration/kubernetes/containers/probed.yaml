# The pods that run the probe, by name. Each is the spec of a pod, with these additions:
#
# - A container's image is `probe:root` unless it names one. `surroundings.py` makes the images.
# - `exec` of a container lists the further runs of the probe in it: `plain`, or `tty` for one with a terminal.
# - `ofTheNode` has patterns of facts that describe the node, which is not the same one on both sides.
# - $FOLDER is a folder of the node.
#
# Containers are cheaper than pods, so a new case is a container unless it needs a field of the pod.

plain:
  initContainers:
    - {name: init, command: [probe]}
  containers:
    - {name: root, exec: [plain, tty]}
    - {name: named-user, image: "probe:named", exec: [plain, tty]}
    - {name: numbered-user, image: "probe:numbered", exec: [plain]}
    - {name: bare, image: "probe:bare", exec: [plain]}
    - {name: odd, image: "probe:odd", exec: [plain, tty]}
    - {name: run-as-group, image: "probe:named", securityContext: {runAsGroup: 4343}}
    - {name: run-as-root, image: "probe:named", securityContext: {runAsUser: 0}}
    - {name: run-as-known, securityContext: {runAsUser: 999}}
    - {name: run-as-unknown, securityContext: {runAsUser: 4242, runAsGroup: 4343}}
    - {name: read-only, image: "probe:named", securityContext: {readOnlyRootFilesystem: true}}
    - {name: read-only-bare, image: "probe:bare", workingDir: /work, securityContext: {readOnlyRootFilesystem: true}}
    - name: settings
      command: [probe, stay]
      workingDir: /work/new
      env: [{name: HOME, value: /elsewhere}, {name: A, value: "b c"}, {name: D, value: $(A)}, {name: EMPTY}]
      terminationMessagePath: /tmp/last-words
      ports: [{containerPort: 8080}]
      exec: [plain]

terminals:
  containers:
    - {name: stdin, stdin: true}
    - {name: tty, tty: true}
    - {name: both, image: "probe:named", tty: true, stdin: true, exec: [plain, tty]}

capabilities:
  containers:
    - {name: added, securityContext: {capabilities: {add: [NET_ADMIN, SYS_ADMIN, SYS_NICE]}}, exec: [plain]}
    - name: added-for-user
      image: probe:named
      securityContext: {capabilities: {add: [NET_ADMIN, NET_BIND_SERVICE], drop: [ALL]}}
      exec: [plain]
    - {name: dropped, securityContext: {capabilities: {drop: [NET_RAW, MKNOD, CHOWN]}}}
    - {name: nearly-all, securityContext: {capabilities: {add: [ALL], drop: [SYS_RESOURCE]}}}
    - {name: none, securityContext: {capabilities: {drop: [ALL]}}}
    - {name: no-escalation, image: "probe:named", securityContext: {allowPrivilegeEscalation: false}}
    - {name: filtered, securityContext: {seccompProfile: {type: RuntimeDefault}}, exec: [plain]}
    - name: filtered-admin
      securityContext: {seccompProfile: {type: RuntimeDefault}, capabilities: {add: [SYS_ADMIN]}}
    - name: filtered-debugger
      securityContext: {seccompProfile: {type: RuntimeDefault}, capabilities: {add: [SYS_PTRACE, SYS_NICE, BPF]}}

privileged:
  containers:
    - {name: root, securityContext: {privileged: true}, exec: [plain, tty]}
    - {name: user, image: "probe:named", securityContext: {privileged: true, readOnlyRootFilesystem: true}}
    - name: restricted-in-vain
      tty: true
      securityContext: {privileged: true, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}
    - {name: beside}

# This pod is of the level `restricted` of Pod Security. The pod `plain` is of the level `baseline`.
restricted:
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {runAsNonRoot: true, runAsUser: 999, runAsGroup: 3000, fsGroup: 2000, supplementalGroups: [4000],
     seccompProfile: {type: RuntimeDefault}}
  volumes: &volumes
    - {name: empty, emptyDir: {}}
    - {name: memory, emptyDir: {medium: Memory, sizeLimit: 8Mi}}
    - {name: config, configMap: {name: files}}
    - {name: secret, secret: {secretName: files, defaultMode: 0400}}
    - {name: downward, downwardAPI: {items: [{path: name.txt, fieldRef: {fieldPath: metadata.name}}]}}
    - name: projected
      projected:
        sources:
          - configMap: {name: files, items: [{key: a.txt, path: deep/a.txt, mode: 0755}]}
          - serviceAccountToken: {path: token}
  containers:
    - name: main
      securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      volumeMounts: &mounts
        - {name: empty, mountPath: /vol/empty}
        - {name: memory, mountPath: /vol/memory}
        - {name: config, mountPath: /vol/config}
        - {name: secret, mountPath: /vol/secret}
        - {name: downward, mountPath: /vol/downward}
        - {name: projected, mountPath: /vol/projected}
      exec: [plain]

volumes:
  volumes: *volumes
  containers:
    - {name: kinds, volumeMounts: *mounts}

group-of-volumes:
  securityContext: {fsGroup: 2000}
  volumes:
    - {name: parts, emptyDir: {}}
    - {name: etc, emptyDir: {}}
    - {name: config, configMap: {name: files, defaultMode: 0400}}
  containers:
    - name: parts
      image: probe:named
      env: [{name: PART, value: a/b}]
      volumeMounts:
        - {name: parts, mountPath: /vol/part, subPathExpr: $(PART)}
        - {name: config, mountPath: /data/deep/a.txt, subPath: a.txt}
    - name: over-etc
      image: probe:named
      exec: [plain]
      volumeMounts:
        - {name: etc, mountPath: /etc}
        - {name: config, mountPath: /run/secrets/own/}
    - name: over-the-groups
      volumeMounts: [{name: config, mountPath: /etc/group, subPath: a.txt}]
    - name: over-the-token
      volumeMounts: [{name: config, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}]

mounts:
  volumes:
    - {name: outer, emptyDir: {}}
    - {name: parts, emptyDir: {}}
    - {name: run, emptyDir: {}}
    - {name: shm, emptyDir: {medium: Memory, sizeLimit: 128Mi}}
    - {name: config, configMap: {name: files}}
  containers:
    - name: nested
      volumeMounts:
        - {name: config, mountPath: /vol/outer/inner}
        - {name: outer, mountPath: /vol/outer}
        - {name: config, mountPath: /vol/one.txt, subPath: a.txt}
        - {name: parts, mountPath: /vol/part, subPath: new/part}
        - {name: parts, mountPath: /vol/read-only, subPath: other, readOnly: true}
    - name: through-a-link
      image: probe:odd
      volumeMounts: [{name: config, mountPath: /vol/config}, {name: config, mountPath: /etc/hosts, subPath: a.txt}]
    - name: over-the-usual
      image: probe:named
      volumeMounts:
        - {name: run, mountPath: /var/run}
        - {name: shm, mountPath: /dev/shm}
        - {name: parts, mountPath: /data, subPath: data}
        - {name: config, mountPath: /etc/resolv.conf, subPath: a.txt}

host-paths:
  volumes:
    - {name: folder, hostPath: {path: $FOLDER}}
    - {name: file, hostPath: {path: $FOLDER/a.txt, type: File}}
    - {name: device, hostPath: {path: /dev/net/tun, type: CharDevice}}
  containers:
    - name: main
      volumeMounts:
        - {name: folder, mountPath: /vol/folder}
        - {name: folder, mountPath: /vol/read-only, readOnly: true}
        - {name: file, mountPath: /vol/file.txt}
        - {name: device, mountPath: /dev/net/tun}
    - name: following
      volumeMounts: [{name: folder, mountPath: /vol/folder, mountPropagation: HostToContainer}]
    - name: both-ways
      securityContext: {privileged: true}
      volumeMounts: [{name: folder, mountPath: /vol/folder, mountPropagation: Bidirectional}]

guaranteed:
  containers:
    - {name: main, resources: {limits: {cpu: 500m, memory: 64Mi}}, exec: [plain]}
  ephemeralContainers:
    - {name: debugger, targetContainerName: main}

burstable:
  dnsPolicy: None
  dnsConfig: {nameservers: [192.0.2.53]}
  initContainers:
    - {name: sidecar, restartPolicy: Always, resources: {requests: {memory: 16Mi}}}
  containers:
    - {name: limited, resources: {requests: {cpu: 50m, memory: 32Mi}, limits: {cpu: 1500m, memory: 128Mi}}}
    - {name: unlimited}

names:
  hostname: own
  subdomain: group
  setHostnameAsFQDN: true
  hostAliases: [{ip: 192.0.2.1, hostnames: [one, two]}]
  dnsConfig: {searches: [example.test], options: [{name: ndots, value: "2"}, {name: edns0}]}
  securityContext:
    sysctls:
      - {name: kernel.shm_rmid_forced, value: "1"}
      - {name: net.ipv4.ip_unprivileged_port_start, value: "100"}
      - {name: net.ipv4.ping_group_range, value: "0 10"}
  containers:
    - {name: main, image: "probe:named"}

shared-processes:
  shareProcessNamespace: true
  ofTheNode: [process 1, process 1 shows its output]  # The real node's pause process comes from an image.
  containers:
    - {name: first, exec: [plain]}
    - {name: second, image: "probe:named"}

host-processes:
  hostPID: true
  hostIPC: true
  ofTheNode: [process 1, "* /dev/shm*", "* /dev/mqueue*"]
  containers:
    - {name: main, exec: [plain]}

host-network:
  hostNetwork: true
  dnsPolicy: ClusterFirstWithHostNet
  hostAliases: [{ip: 192.0.2.1, hostnames: [one]}]
  ofTheNode: [sysctl net/*, file /sys/class/net/eth0]
  containers:
    - {name: main}

# The namespaces of this pod count as those of the node.
node:
  hostNetwork: true
  hostPID: true
  hostIPC: true
  ofTheNode:
    [process 1, "* /dev/shm*", "* /dev/mqueue*", sysctl net/*, file /sys/class/net/eth0, text /etc/resolv.conf]
  containers:
    - {name: main, securityContext: {privileged: true}}
