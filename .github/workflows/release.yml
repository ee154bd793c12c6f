# For a tag such as v0.3.0, this file calls scripts/package and attaches its files to a draft release.
# A maintainer publishes the draft.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  package:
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
      - name: Run each of the three programs
        working-directory: build/package
        run: |
          version=${GITHUB_REF_NAME#v}
          sha256sum --check SHA256SUMS
          tar -xzf outrider-*-linux-*.tar.gz -C "$RUNNER_TEMP" --strip-components 1
          test "$("$RUNNER_TEMP/outrider" --version)" = "$version"
          test "$(docker run --rm "outrider:$version" --version)" = "$version"
          docker run --rm --volume "$PWD:/package:ro" debian:13-slim \
            sh -c 'apt-get update -q && apt-get install -qy /package/*.deb && outrider --version'
      - name: Attach the files to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" build/package/* --repo "$GITHUB_REPOSITORY" --verify-tag --draft \
            --title "outrider ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
