services:
  hardened:
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    tmpfs:
      - /tmp:size=2m
    ulimits:
      nofile: {soft: 500, hard: 600}
    deploy:
      resources:
        limits: {cpus: "0.5", memory: 64M, pids: 50}
