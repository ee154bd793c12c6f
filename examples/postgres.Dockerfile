# This is the database of compose.yaml. PostgreSQL applies outrider's schema when it finds its volume empty.
FROM docker.io/library/postgres:17
COPY --from=outrider:0.8.0 /usr/bin/outrider /usr/bin/outrider
RUN outrider schema postgres >/docker-entrypoint-initdb.d/outrider.sql
