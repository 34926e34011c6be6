"""The texts of `explain` for messages that several kinds have. Each kind's strategy holds its own texts."""
