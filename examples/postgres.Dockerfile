# The database image for compose.yaml. PostgreSQL installs Outrider's schema when it starts with an empty volume.
FROM docker.io/library/postgres:17
COPY --from=outrider:1.0.0-rc.3 /usr/bin/outrider /usr/bin/outrider
RUN outrider schema postgres >/docker-entrypoint-initdb.d/outrider.sql
