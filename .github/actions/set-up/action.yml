name: Set up the toolchains
description: Installs the toolchains that the scripts require, except for Rust.

runs:
  using: composite
  steps:
    - uses: actions/setup-java@v5
      with: {distribution: temurin, java-version: 25}
    - uses: stCarolas/setup-maven@v5
      with: {maven-version: 3.10.3}
    - uses: actions/setup-go@v6
      with:
        go-version-file: tests/clients/go/go.mod
        cache: false
    - uses: actions/setup-node@v5
      with:
        node-version: 26
    # The scripts take pinned builds of ShellCheck, cargo-deny, Kubernetes and others from conda-forge.
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # actions/setup-python has no build for the Debian container of the ci and stress workflows.
    - name: Install Python
      shell: bash
      run: |
        micromamba create --yes --quiet --prefix "$RUNNER_TEMP/python" --channel conda-forge "python=$(cat .python-version)"
        echo "$RUNNER_TEMP/python/bin" >>"$GITHUB_PATH"
