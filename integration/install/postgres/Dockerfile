# This image stands in for the official postgres:17, so that test_containers.py needs no registry.
FROM docker.io/library/debian:13-slim
RUN apt-get update -q && apt-get install -qy --no-install-recommends postgresql-17
ENV PATH=/usr/lib/postgresql/17/bin:/usr/bin PGDATA=/var/lib/postgresql/data
RUN install -d -o postgres /docker-entrypoint-initdb.d "$PGDATA"
COPY start /usr/bin/start
STOPSIGNAL SIGINT
CMD ["setpriv", "--reuid", "postgres", "--regid", "postgres", "--init-groups", "start"]
