module orchestra/judges/go_verifier

go 1.24.0

// The version in Kubernetes 1.34.3's .go-version. scripts/install builds with exactly this one.
toolchain go1.24.11
