# For a tag such as v1.0.0, this file runs the tests, calls scripts/package, and attaches its files to a draft release.
# When a maintainer publishes the draft, it pushes the image for amd64 and arm64, and the chart.
name: release

on:
  push:
    tags: ["v*"]
  release:
    types: [published]

permissions:
  contents: read

jobs:
  tests:
    if: github.event_name == 'push'
    uses: ./.github/workflows/ci.yml

  package:
    needs: tests
    runs-on: ubuntu-latest
    timeout-minutes: 90
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Make the files; the tag must match the version
        run: scripts/package "$GITHUB_REF_NAME"
      - name: Run the tarball, the image and the package for amd64
        working-directory: build/package
        run: |
          version=${GITHUB_REF_NAME#v}
          sha256sum --check SHA256SUMS
          tar -xzf outrider-*-linux-amd64.tar.gz -C "$RUNNER_TEMP" --strip-components 1
          test "$("$RUNNER_TEMP/outrider" --version)" = "$version"
          test "$(docker run --rm "outrider:$version" --version)" = "$version"
          docker run --rm --volume "$PWD:/package:ro" debian:13-slim \
            sh -c 'apt-get update -q && apt-get install -qy /package/*_amd64.deb && outrider --version'
      - name: Attach the files to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          case $GITHUB_REF_NAME in *-*) prerelease=true ;; *) prerelease=false ;; esac
          gh release create "$GITHUB_REF_NAME" build/package/* --repo "$GITHUB_REPOSITORY" --verify-tag --draft \
            --prerelease="$prerelease" --title "outrider ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."

  push:
    if: github.event_name == 'release'
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Fetch the files that the maintainer has approved
        run: gh release download "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --dir build/package
      - name: Push the image for amd64 and arm64, and the Helm chart
        run: |
          echo "$GH_TOKEN" | buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
          echo "$GH_TOKEN" | helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
          scripts/publish "ghcr.io/$GITHUB_REPOSITORY_OWNER"
