x-echo: &echo
  image: python:3-slim
  init: true
  restart: unless-stopped
  volumes: ["./udp_echo.py:/udp_echo.py:ro"]

services:
  vpn:
    image: example/whoami
    restart: unless-stopped
    cap_add: [NET_ADMIN]
    environment: {WHOAMI_NAME: vpn}
    ports:
      - 8006:80
      - 8006:6881/udp

  downloader:
    <<: *echo
    command: python3 /udp_echo.py 6881 downloader
    network_mode: service:vpn

  discovery:
    <<: *echo
    command: python3 /udp_echo.py 1900 discovery
    network_mode: host
