# The owners, modes and places of secrets and configs, from each kind of source.
files:
  .env: TOKEN=from-variable
  private.txt: {text: private, mode: 0600, uid: 999, gid: 998}
  group.txt: {text: group, mode: 0640, gid: 50}
  public.txt: "public\n"
  script.sh: {text: 'true', mode: 0755, uid: 1000, gid: 1000}
  folder/inner.txt: {text: inner, mode: 0640, uid: 999, gid: 50}
  compose.yaml: |
    x-files: &files
      image: probe
      command:
      - sh
      - -c
      - >-
        probe /run/secrets/* /run/secrets/*/* /etc/app/* /inline /public /script /relative |
        grep -E '^(file|content of|can write|entries of) /(run|etc/app|inline|public|script|relative)';
        stat -c 'folder %n: %a %u:%g' /run/secrets /etc/app
      secrets:
      - private
      - group
      - folder
      - token
      - {source: public, target: renamed, uid: '101', gid: '101', mode: 0400}
      - {source: token, target: /etc/app/token, uid: '999', gid: '50', mode: 0440}
      - {source: token, target: only-mode, mode: 0600}
      configs:
      - inline
      - public
      - script
      - {source: inline, target: /etc/app/owned.conf, uid: '999', gid: '998', mode: 0660}
      - {source: variable, target: /etc/app/variable.conf}
      - {source: inline, target: relative}
    services:
      root: *files
      # With a `uid` or a `gid` in an entry, Docker would ignore both, and give the file to this user.
      user:
        <<: *files
        user: redis
        secrets: [private, group, folder, token, {source: token, target: /etc/app/token, mode: 0400}]
        configs: [inline, public, script]
      waits: {image: probe, init: true, command: sleep 1d, configs: [public], profiles: [later]}
      replaces:
        image: probe
        command: [sh, -c, 'echo more >>/inline; cat /inline; mv /inline /moved 2>/dev/null; echo "rename: $$?"']
        configs: [inline]
    secrets:
      private: {file: private.txt}
      group: {file: group.txt}
      public: {file: public.txt}
      folder: {file: folder}
      token: {environment: TOKEN}
    configs:
      inline: {content: "token=$TOKEN\n"}
      variable: {environment: TOKEN}
      public: {file: public.txt}
      script: {file: script.sh}
steps:
  up: compose up >/dev/null
  probe: logs
  edit the source: |
    compose up -d waits
    echo edited >public.txt
    inside waits 'echo at once: $(cat /public)'
    echo replaced >new.txt; mv new.txt public.txt
    compose restart -t 0 waits
    inside waits 'echo after restart: $(cat /public)'
    compose up -d waits
    inside waits 'echo after up: $(cat /public)'
