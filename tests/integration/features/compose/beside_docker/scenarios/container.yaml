# What the keys of one container change in what it sees. Each service prints the probe's report, and exits.
files:
  variables.env: |
    FROM_FILE="two words"
    REPLACED=file
  compose.yaml: |
    x-probe: &probe
      image: probe
      environment: [HOST_NAMESPACES]
    services:
      plain: *probe
      image-settings: {image: settings}
      overrides:
        image: settings
        command: [a b, '$$(KEPT)', '']
        user: nginx:staff
        working_dir: /made/here
        env_file: variables.env
        environment: {REPLACED: yaml, EMPTY: '', UNSET: null, DB_PASSWORD: 'p$$w', dotted.name: '$$(KEPT)'}
        hostname: Given-Name
        domainname: example.test
        platform: linux
        pull_policy: missing
        runtime: runc
        labels: {a: b}
        annotations: {c: d}
        logging: {driver: json-file, options: {max-size: 1m}}
      entrypoint:
        image: settings
        entrypoint: probe replaced
        user: '1234'
        group_add: [staff, 4321]
        init: true
        tty: true
        stdin_open: true
      limits:
        <<: *probe
        cpus: 0.5
        cpu_shares: 512
        cpuset: '0'
        mem_limit: 64m
        mem_reservation: 32m
        mem_swappiness: 10
        pids_limit: 100
        oom_score_adj: 500
        shm_size: 8m
        ulimits: {nofile: {soft: 100, hard: 200}, core: 0}
        sysctls: {net.core.somaxconn: 77, kernel.shmmni: 99}
      swap:
        <<: *probe
        cpu_quota: 25000
        cpu_period: 50000
        mem_limit: 64m
        memswap_limit: 80m
        cap_drop: [ALL]
        cap_add: [NET_ADMIN, CAP_CHOWN]
        security_opt: ['no-new-privileges:true']
        uts: host
      deploy:
        <<: *probe
        deploy: {resources: {limits: {cpus: '0.75', memory: 48m, pids: 90}}}
        memswap_limit: -1
        cap_drop: [NET_RAW, mknod]
        security_opt: [seccomp=unconfined]
        userns_mode: host
      mounts:
        <<: *probe
        command: probe /scratch /sized /home/work /long /dev/zeros
        read_only: true
        mem_limit: 64m
        memswap_limit: 64m
        tmpfs: [/scratch, '/sized:size=1m,mode=700,uid=101,exec', /home/work]
        volumes: [{type: tmpfs, target: /long, tmpfs: {size: 2m, mode: 0750}}]
        devices: ['/dev/zero:/dev/zeros:r']
        device_cgroup_rules: ['c 1:11 r']
      host:
        <<: *probe
        network_mode: host
        pid: host
        ipc: host
      host-names:
        <<: *probe
        network_mode: host
        hostname: own-name
        domainname: example.test
      # Only what the kernel allows, and what happens at the memory limit.
      calls:
        image: probe
        mem_limit: 32m
        memswap_limit: 32m
        devices: ['/dev/kmsg:/dev/allowed:w']
        dns: [192.0.2.53]
        command:
        - sh
        - -c
        - >-
          for call in 'unshare -U true' 'mount -t tmpfs x /tmp' 'hostname x' 'chroot / true' 'ping -c1 127.0.0.1'
          'mknod /tmp/k c 1 11' 'head -c0 /tmp/k' 'mknod /tmp/l b 7 0' 'head -c0 /tmp/l' 'dd count=0 of=/dev/allowed'
          'ip link set lo down' 'renice -n -1 1' 'sysctl -w net.core.somaxconn=9' 'dd if=/dev/zero of=/dev/null bs=64M count=1';
          do $$call >/dev/null 2>&1; echo "$$call: $$?"; done 2>/dev/null
      others:
        image: probe
        command: [sh, -c, 'echo pre_start: $$(cat /shared/step)']
        volumes: [/shared]
        pre_start: [{command: [sh, -c, 'echo ran >/shared/step']}]
        cgroup: host
        oom_kill_disable: true
steps:
  up: compose up >/dev/null
  probe: logs
  states: states
