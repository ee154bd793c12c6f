# From the repository's root: docker build -t outrider .
# The image has no shell, and one static program, which can also be copied into any other image.
# scripts/package cross-compiles it for amd64 and arm64, which is much quicker than --platform with emulation.
#
# scripts/test, scripts/demo and scripts/package use the earlier stages.
FROM docker.io/library/debian:13-slim AS tools
WORKDIR /src
# Setup has its own layers, so it runs again only when its script changes.
COPY scripts/setup scripts/setup
RUN scripts/setup build && apt-get update -q && apt-get install -y --no-install-recommends ca-certificates dpkg-dev file socat tini

FROM tools AS source
ARG SETUP_PROFILE=build
RUN scripts/setup "$SETUP_PROFILE"
COPY . .

FROM tools AS program
ARG TARGETARCH
COPY scripts/lib/target.sh scripts/lib/setup-target scripts/lib/
RUN scripts/lib/setup-target
COPY scripts/lib/build-libpq scripts/lib/
RUN scripts/lib/build-libpq
COPY . .
RUN scripts/lib/build-program static && scripts/lib/image-root /out

FROM program AS packages
ARG TARGETARCH
RUN scripts/lib/build-program dynamic && scripts/lib/make-packages

FROM scratch
COPY --from=program /out/ /
ENV PATH=/usr/bin
USER 65532:65532
# The configuration sets the traffic ports; 9902 is for admin.status_listen.
EXPOSE 8080 9902
STOPSIGNAL SIGTERM
ENTRYPOINT ["outrider"]
CMD ["run", "-c", "/etc/outrider/sidecar.toml"]
