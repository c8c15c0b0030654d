# For a tag such as v1.2.3: runs the tests, builds the release and the images, pushes the images to
# the repository's registry, and attaches the files to a draft release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  sanitizers:
    uses: ./.github/workflows/sanitizers.yml

  release:
    needs: [test, sanitizers]
    permissions:
      contents: write
      packages: write
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      TARGETS: coordinator worker-cpu worker-cuda
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      # deploy/release needs it to build for glibc 2.28.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba

      # The build and its dependencies stay in the container, which frees their disk for the images.
      - name: Build the wheel, the packages and the tarball on Debian 12
        run: |
          mkdir dist
          git archive HEAD | docker run --rm -i -v "$PWD/dist:/dist" -w /src -e GITHUB_REF_NAME \
            -v "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro" \
            debian:12 sh -ec 'tar -x; deploy/release --tag "$GITHUB_REF_NAME" --out /dist'

      # Each image is deleted once it is pushed, so that the disk holds one CUDA image at a time.
      - name: Build and push the images
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          publish() {
            local image=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/diloco-$1:${GITHUB_REF_NAME#v}
            docker build -f deploy/docker/Dockerfile "${@:2}" -t "$image" dist
            docker run --rm "$image" --version
            docker push "$image"
            docker image rm "$image"
            if [[ $1 == *cuda* ]]; then docker builder prune --all --force; fi
          }
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for target in $TARGETS; do
            publish "$target" --target "$target"
          done
          publish worker-cuda12 --target worker-cuda --build-arg CUDA=12

      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" \
            --notes "See CHANGELOG.md." dist/*
