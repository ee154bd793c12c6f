# From the repository's root: docker build -t outrider .
# The image has no shell and two programs. /usr/bin/outrider is linked dynamically, for libpq.
# /usr/bin/outrider-static lacks the PostgreSQL store, and can be copied into any other container.
#
# scripts/test, scripts/demo and scripts/package use the earlier stages. Each stage extends the one before it,
# so an engine with a cache compiles each program once.
FROM docker.io/library/debian:13-slim AS source
WORKDIR /src
# Setup has its own layers, so it runs again only when its script changes.
COPY scripts/setup scripts/setup
RUN scripts/setup build && apt-get update -q && apt-get install -y --no-install-recommends ca-certificates dpkg-dev file socat tini
ARG SETUP_PROFILE=build
RUN scripts/setup "$SETUP_PROFILE"
COPY . .

FROM source AS dynamic
RUN scripts/lib/build-program dynamic

FROM dynamic AS packages
RUN scripts/lib/build-program static
RUN scripts/lib/make-packages && scripts/lib/image-root build/dynamic build/static /out

FROM scratch
COPY --from=packages /out/ /
ENV PATH=/usr/bin
USER 65532:65532
# The configuration sets the traffic ports; 9902 is for admin.status_listen.
EXPOSE 8080 9902
STOPSIGNAL SIGTERM
ENTRYPOINT ["outrider"]
CMD ["run", "-c", "/etc/outrider/sidecar.toml"]
