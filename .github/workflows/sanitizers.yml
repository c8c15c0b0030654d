# Runs the sanitizer builds and the fuzz targets every night, and before a release.
name: sanitizers

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  sanitize:
    strategy:
      fail-fast: false
      matrix:
        part: [asan, tsan, fuzz]
    uses: ./.github/workflows/test.yml
    with:
      command: tests/run --part ${{ matrix.part }}
