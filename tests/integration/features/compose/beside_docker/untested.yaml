# The keys that no scenario has, by the section of a Compose file, with the reasons.
services:
  build: The engines use different builders. tests/integration/features/compose builds images.
  develop: It is for `compose watch`, which Orchestra lacks. `up` says so.
  privileged: The Docker of this test cannot start such a container where root lacks a capability, as in CI.
  blkio_config: It needs a disk of the machine. Orchestra warns that it is not applied.
  storage_opt: Docker needs XFS with quotas for it. Orchestra warns that it is not applied.
  cgroup_parent: It would leave cgroups on the machine. Orchestra warns that it is not applied.
  cpu_rt_period: Docker needs a real-time budget for it. Orchestra warns that it is not applied.
  cpu_rt_runtime: As cpu_rt_period.
  cpu_count: It is for Windows containers.
  cpu_percent: It is for Windows containers.
  credential_spec: It is for Windows containers.
  isolation: It is for Windows containers.
  gpus: The Docker of this test has no CDI. tests/integration/agents/devices has it.
  mac_address: The Docker of this test is too old for the way in which Compose sets it. Orchestra warns that it is not applied.
  models: It needs Docker Model Runner. Orchestra refuses it.
  provider: It needs a plugin of Docker. Orchestra refuses it.
  use_api_socket: Orchestra's socket is read-only by design. Its own tests use Docker's client.
networks:
  attachable: It is for Swarm.
  enable_ipv4: The Docker of this test is too old for it.
  enable_ipv6: It needs a cluster with an IPv6 range. Otherwise Orchestra warns that it is not applied.
volumes: {}
secrets:
  content: Only a config can have it.
  name: It counts only with `external`.
  external: Docker supports it only in Swarm.
  labels: Docker applies them only in Swarm.
  driver: It is for Swarm. Orchestra warns that it is not applied.
  driver_opts: As driver.
  template_driver: As driver.
configs:
  name: It counts only with `external`.
  external: Docker supports it only in Swarm.
  labels: Docker applies them only in Swarm.
  driver: It is for Swarm. Orchestra warns that it is not applied.
  driver_opts: As driver.
  template_driver: As driver.
