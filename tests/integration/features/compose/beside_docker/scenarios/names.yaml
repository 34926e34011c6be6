# The scope of each kind of name, within a project and across two. Each server answers with who it is.
exhaustive: true
files:
  compose.yaml: |
    x-server: &server
      image: probe
      init: true
      healthcheck: {test: 'netstat -ltn | grep -q :7', interval: 0.3s, timeout: 60s, retries: 1000}
    services:
      front:
        <<: *server
        command: nc -ll -p 7 -e echo front
        networks: {default: null, common: {aliases: [common-alias]}}
        links: ['api:linked']
        external_links: ['neighbor-peer-1:far-link']
        extra_hosts: ['extra.test:192.0.2.7', 'Upper_Case:192.0.2.8']
        dns_search: [search.test]
        dns_opt: ['attempts:1']
        ports: ['127.0.0.1:$PORT:7']
      api:
        <<: *server
        command: nc -ll -p 7 -e echo api
        container_name: given_name
        hostname: api-host
        domainname: example.test
        expose: [7]
        networks: {default: {aliases: [front-alias, dotted.alias.test]}, back: {aliases: [back-alias]}}
      Data_Base:
        <<: *server
        command: nc -ll -p 7 -e echo database
        networks: [back]
      worker:
        <<: *server
        command: nc -ll -p 7 -e echo worker
        scale: 2
      sidecar: {image: probe, init: true, command: sleep 1d, network_mode: 'service:api', pid: 'service:api'}
      alone: {image: probe, init: true, command: sleep 1d, network_mode: none}
    networks:
      back: {internal: true, driver: bridge, labels: {a: b}, driver_opts: {com.docker.network.driver.mtu: 1400}}
      default: {ipam: {config: [{subnet: 172.30.9.0/24}]}}
      common: {name: common}
  neighbor/compose.yaml: |
    x-server: &server
      image: probe
      init: true
      healthcheck: {test: 'netstat -ltn | grep -q :7', interval: 0.3s, timeout: 60s, retries: 1000}
    services:
      peer: {<<: *server, command: nc -ll -p 7 -e echo peer, networks: [default, common]}
      api: {<<: *server, command: nc -ll -p 7 -e echo other-api}
    networks:
      common: {external: true}
steps:
  up: |
    compose up -d --wait >&2
    cd neighbor
    compose up -d --wait
  # All at once, because each attempt that nobody answers takes seconds.
  reach: |
    api=$(inside api 'hostname -i' | cut -d' ' -f1)
    database=$(inside Data_Base 'hostname -i' | cut -d' ' -f1)
    {
      reach front front api API given_name names-api-1 api-host api-host.example.test front-alias dotted.alias.test \
        back-alias linked api.names_default worker names-worker-1 names-worker-2 names-worker-3 worker-1 Data_Base \
        sidecar alone peer neighbor-peer-1 peer.common far-link neighbor-api-1 localhost $database &
      reach api Data_Base data_base names-Data_Base-1 linked common-alias peer front &
      reach alone front $api &
      reach sidecar localhost Data_Base front &
      reach Data_Base api back-alias front-alias front worker &
      (cd neighbor; reach peer api front common-alias names-front-1 worker given_name $api $database) &
      wait
    } | sed "s/ $api:/ the address of api:/; s/ $database:/ the address of the database:/"
  resolver: |
    inside front '
      echo replicas: $(nslookup -type=a worker 127.0.0.11 | grep -c "^Address: ")
      echo extra hosts: $(grep 192.0.2 /etc/hosts | sort)
      echo search: $(grep -c search.test /etc/resolv.conf)
      echo options: $(grep -c attempts:1 /etc/resolv.conf)
      sed "s/^/resolv.conf /; s/ /: /2" /etc/resolv.conf
      echo interfaces: $(ls /sys/class/net | grep -c eth)
      echo default routes: $(ip route | grep -c default)
      echo routes: $(ip route | grep -vc default)'
    inside sidecar 'echo shared processes: $(pidof nc | wc -w)'
    inside api 'echo full name: $(hostname -f)'
    inside alone 'echo interfaces without a network: $(ls /sys/class/net | grep -c eth)'
  published: |
    echo "answer: $(busybox nc -w 30 127.0.0.1 $PORT </dev/null)"
    echo "port: $(compose port front 7 | sed s/$PORT/PORT/)"
