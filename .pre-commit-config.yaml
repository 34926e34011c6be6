# `pre-commit install` runs these before each commit.
repos:
  - repo: local
    hooks:
      - id: check
        name: format, lint, types, import layers
        entry: ./scripts/check
        language: system
        pass_filenames: false
        types_or: [python, toml, proto]
