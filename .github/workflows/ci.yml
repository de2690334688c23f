# Provides the tools, and calls the scripts that also run locally.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The suites need root, Debian's packages, namespaces and io_uring.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      - name: Install Maven
        env:
          VERSION: 3.10.3
          SHA256: b1700e1b386c37af31b844749c33b478b7074646af6bd7f399eede47538176a1
        run: |
          curl -fsSL -o /tmp/maven.tar.gz \
            "https://archive.apache.org/dist/maven/maven-3/$VERSION/binaries/apache-maven-$VERSION-bin.tar.gz"
          echo "$SHA256  /tmp/maven.tar.gz" | sha256sum --check
          tar -xzf /tmp/maven.tar.gz -C /opt
          echo "/opt/apache-maven-$VERSION/bin" >> "$GITHUB_PATH"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # The builds of setup-python need a newer glibc than the container's. Only Python goes on PATH, so that the
      # environment's other programs, such as openssl, do not hide Debian's.
      - name: Install Python
        run: |
          micromamba create -q -y -p /opt/python --override-channels -c conda-forge python=3.15
          /opt/python/bin/python3 -m venv /opt/venv
          echo /opt/venv/bin >> "$GITHUB_PATH"
      - run: rustup component add clippy rustfmt
      - run: git config --global --add safe.directory '*'
      - run: .ci/run ${{ github.ref_type == 'tag' && 'all' || '' }}

  packages:
    if: github.ref_type == 'tag'
    needs: checks
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v7
      - run: apt-get update && apt-get install -y --no-install-recommends debhelper
      - run: git config --global --add safe.directory '*'
      - run: deploy/package.sh
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: |
            target/package/*.deb
            target/package/*.tar.gz
