include:
  - monitoring/compose.yaml

services:
  reader:
    extends:
      file: common.yaml
      service: hardened
    image: example/whoami
    env_file: reader.env
    environment:
      LOG_LEVEL: info
    devices:
      - /dev/zero:/dev/ttyUSB0
    configs:
      - settings

  backup:
    image: example/cron
    profiles: [maintenance]
    init: true
    configs:
      - source: crontab
        target: /etc/cron.d/backup

configs:
  settings:
    file: ./settings.ini
  crontab:
    content: |
      @reboot root wget -qO- http://reader >/proc/1/fd/1 && echo " is backed up" >/proc/1/fd/1
