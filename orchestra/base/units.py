"""The units of time. They stand apart from `clock`, because pure code may not import a clock."""

NS_PER_SECOND = 1_000_000_000
NS_PER_MS = 1_000_000
