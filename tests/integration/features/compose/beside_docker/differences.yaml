# The known differences between Orchestra and Docker. README.md explains the fields.

# What a container sees.
- reason: A container's default host name is its pod's name. Under Docker it is the container's random id.
  where: {aspect: '\S+ (hostname|variable HOSTNAME)', docker: '[0-9a-f]{12}'}
  seen in: container
- reason: Kubernetes allows only lower case in a host name. Both spellings resolve.
  where: {scenario: container, aspect: 'overrides-1 (hostname|variable HOSTNAME)', orchestra: given-name}
  warning: '`hostname` prints given-name'
- reason: With the host's network, a container follows the host's name. Docker copies the name at the start.
  where: {scenario: container, aspect: host-1 namespace uts}
- reason: Every container in Kubernetes has a file for its termination message.
  where: {scenario: container, aspect: '\S+ (device|mount) /dev/termination-log', docker: absent}
- reason: The runtime recognizes a container's processes by this limit, which Linux does not enforce.
  where: {scenario: container, aspect: '\S+ limit file locks'}
- reason: The files and masks that the runtime itself mounts have stricter flags.
  where: {scenario: container, aspect: '\S+ mount (/etc/(hostname|hosts|resolv.conf)|/proc/(acpi|asound|kcore|keys|latency_stats|scsi|timer_list)|/sys/firmware)', orchestra: 'r[ow] nosuid nodev( noexec)?|ro'}
- reason: Current Docker masks these paths too, and the Docker of this test does not yet.
  where: {scenario: container, aspect: '\S+ mount (/proc/interrupts|/sys/devices/.*)', docker: absent}
  depends on the machine: true
- reason: As in Kubernetes, /etc/hosts stays writable with `read_only`.
  where: {scenario: container, aspect: mounts-1 can write /etc/hosts}
- reason: Without `shm_size`, /dev/shm may take half of the memory. Docker's 64 MB break databases and browsers.
  where: {scenario: container, aspect: '(?!limits-1)\S+ size of /dev/shm', docker: 16384}
- reason: The init process needs no file in the container.
  where: {scenario: container, aspect: entrypoint-1 mount /sbin/docker-init}
- reason: As in Kubernetes, the kernel kills a container that reserves no memory before the node's own programs.
  where: {scenario: commands, aspect: oom_score_adj, orchestra: 1000, docker: 0}
- reason: A missing `working_dir` is created for the container's user. Docker gives it to root.
  where: {scenario: container, aspect: overrides-1 directory, orchestra: '/made/here 755 101:50'}
- reason: The period of a CPU limit is always 100 ms. The quota is the same share of it.
  where: {scenario: container, aspect: 'swap-1 cgroup cpu.(cfs_period_us|cfs_quota_us|max)', orchestra: '100000|50000( 100000)?'}
- reason: '`mem_reservation` reserves memory in the scheduler, and is no soft limit of the cgroup.'
  where: {scenario: container, aspect: 'limits-1 cgroup memory.(soft_limit_in_bytes|low)'}
  depends on the machine: true
- reason: With cgroup v2, the weight is proportional to `cpu_shares`. Docker's is not.
  where: {scenario: container, aspect: limits-1 cgroup cpu.weight, orchestra: 50}
  depends on the machine: true

# Secrets and configs.
- reason: A secret or config from `content` or `environment` is a mount, so that no secret reaches the node's disk.
  where: {scenario: secrets, aspect: replaces-1 rename}

# Volumes.
- reason: Every user may write to a new volume that gets nothing from the image. Under Docker, only root may.
  where: {scenario: volumes, aspect: 'file /(anonymous|home/work)', orchestra: 'directory 777 0:0'}
- reason: A volume of the type tmpfs is a separate tmpfs in each container.
  where: {scenario: volumes, aspect: '(mount |entries of )?/memory'}
  warning: 'volumes.memory: is not shared'
- reason: '`volumes_from` with `:ro` is read-only, as the specification says. Compose drops the flag.'
  where: {scenario: volumes, step: volumes_from, aspect: 'can write .*', orchestra: 'no'}
- reason: '`down -v` keeps a volume that another project has used, even if that project has no container now.'
  where: {scenario: volumes, step: down -v, aspect: /shared, orchestra: kept}

# Names and networks.
- reason: A replica's name also resolves without the project's name, as its prefix in `logs` has it.
  where: {scenario: names, aspect: front to worker-1, docker: nobody}
- reason: Kubernetes allows no underscore in /etc/hosts.
  where: {scenario: names, aspect: extra hosts, orchestra: 192.0.2.7 extra.test}
  warning: 'extra_hosts.*is left out'
- reason: A pod has one interface for all its networks, and its subnet is the cluster's pod range.
  where: {scenario: names, aspect: interfaces|routes, docker: 2}
  warning: 'ipam: is not applied'
- reason: 'With `network_mode: none`, a pod keeps its interface, and a NetworkPolicy blocks it.'
  where: {scenario: names, aspect: interfaces without a network}
- reason: resolv.conf names the node's DNS server, and has the project's namespace in its search list. 127.0.0.11 answers too.
  where: {scenario: names, aspect: 'resolv.conf (nameserver|search|options)'}

# Commands.
- reason: A missing program fails the start also with `init`. Docker starts its init, which exits with 127.
  where: {scenario: commands, step: run, aspect: missing program, orchestra: 1, docker: 127}
- reason: Messages name a container as its prefix in `logs` does, without the project.
  where: {scenario: lifecycle, step: rm, aspect: output, orchestra: Going to remove once-1}
