# The scripts in .ci define the checks. This workflow only sets up the machines that run them.
name: checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  change:
    if: github.event_name != 'schedule'
    runs-on: ${{ matrix.system }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-24.04, macos-15]
        parts: [fast, long, static wheel, swarm django]
        include:
          - system: ubuntu-24.04
            browser: google-chrome
          - system: macos-15
            browser: /Applications/Google Chrome.app/Contents/MacOS/Google Chrome
    env:
      PARTS: ${{ matrix.parts }}
      CHROMIUM: ${{ matrix.browser }} # set explicitly, so that browser tests cannot be skipped
      HELM_IS_REQUIRED: 1
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # some tests run nodes of earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: azure/setup-helm@v4
      - run: /bin/bash .ci/run # on macOS, this is bash 3.2

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        part: [tests, released, pages, planted, swarm, table, explore, mutants, redis, suites, applications, newest]
    env: # each part has its own runner, so it can do more than the defaults
      CONTAINER_ENGINE: docker
      SHARE: 100
      SCRIPT_SEEDS: 5
      SEARCH_PLANS: 10
      SWARM_SEEDS: 200
      SCHEDULES: 50000
      REDIS_ROUNDS: 100
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Install Redis 8.8
        if: matrix.part == 'redis' || matrix.part == 'applications'
        run: |
          conda create -y -p "$RUNNER_TEMP/redis" --override-channels -c conda-forge redis-server=8.8
          echo "REDIS_SERVER=$RUNNER_TEMP/redis/bin/redis-server" >>"$GITHUB_ENV"
      - name: Install HAProxy and micromamba
        if: matrix.part == 'tests' || matrix.part == 'applications'
        run: |
          conda create -y -p "$RUNNER_TEMP/tools" --override-channels -c conda-forge micromamba
          echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
          sudo apt-get update
          sudo apt-get install -y haproxy
      - name: Pull the base images
        if: matrix.part == 'tests'
        run: docker pull python:3.15-slim && docker pull haproxy:lts
      - name: Install promtool
        if: matrix.part == 'tests'
        run: sudo apt-get update && sudo apt-get install -y prometheus
      - name: Install Sidekiq
        if: matrix.part == 'applications'
        run: sudo apt-get install -y ruby-sidekiq
      - name: Get the tests of Redis 7.4
        if: matrix.part == 'suites'
        run: |
          sudo apt-get update
          sudo apt-get install -y tcl
          git clone --depth 1 --branch 7.4.11 https://github.com/redis/redis "$RUNNER_TEMP/redis"
          echo "REDIS_SOURCE=$RUNNER_TEMP/redis" >>"$GITHUB_ENV"
      - run: .ci/nightly ${{ matrix.part }}
