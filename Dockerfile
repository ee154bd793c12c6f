# The image has one binary and the CA certificates: no shell, no package to patch. From the repository's root: docker build -t outrider .
FROM debian:13-slim AS build
WORKDIR /src
# Setup has its own layer, so it runs again only when the scripts change.
COPY scripts/ scripts/
RUN scripts/setup build && apt-get install -y --no-install-recommends ca-certificates
COPY . .
RUN cmake --preset release -B build/static -DOUTRIDER_STATIC=ON -DOUTRIDER_TESTS=OFF -DOUTRIDER_BENCH=OFF \
    && cmake --build build/static --target outrider \
    && mkdir -p /out/usr/bin /out/etc/ssl/certs /out/etc/outrider /out/tmp /out/usr/share/doc/outrider \
    && strip -o /out/usr/bin/outrider build/static/cli/outrider \
    && cp /etc/ssl/certs/ca-certificates.crt /out/etc/ssl/certs/ \
    && cp LICENSE build/static/NOTICES /out/usr/share/doc/outrider/ \
    && chmod 1777 /out/tmp

FROM scratch
COPY --from=build /out/ /
ENV PATH=/usr/bin
USER 65532:65532
# The configuration sets the traffic ports; 9902 is for admin.status_listen.
EXPOSE 8080 9902
STOPSIGNAL SIGTERM
ENTRYPOINT ["outrider"]
CMD ["run", "-c", "/etc/outrider/sidecar.toml"]
