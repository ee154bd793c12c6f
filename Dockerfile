# From the repository's root: docker build -t outrider .
# The image has no shell and two programs. /usr/bin/outrider is linked dynamically, for libpq.
# /usr/bin/outrider-static lacks the PostgreSQL store, and can be copied into any other container.
FROM debian:13-slim AS build
WORKDIR /src
# Setup has its own layer, so it runs again only when the scripts change.
COPY scripts/ scripts/
RUN scripts/setup build && apt-get install -y --no-install-recommends ca-certificates
COPY . .
RUN scripts/lib/build-program dynamic && scripts/lib/build-program static
RUN scripts/lib/image-root build/dynamic build/static /out

FROM scratch
COPY --from=build /out/ /
ENV PATH=/usr/bin
USER 65532:65532
# The configuration sets the traffic ports; 9902 is for admin.status_listen.
EXPOSE 8080 9902
STOPSIGNAL SIGTERM
ENTRYPOINT ["outrider"]
CMD ["run", "-c", "/etc/outrider/sidecar.toml"]
