# The database image for compose.yaml. PostgreSQL installs Outrider's schema when it starts with an empty volume.
FROM docker.io/library/postgres:17
COPY --from=outrider:0.9.0 /usr/bin/outrider /usr/bin/outrider
RUN outrider schema postgres >/docker-entrypoint-initdb.d/outrider.sql
