# A sample service behind Outrider, with PostgreSQL as the store for idempotency keys.
# See docs/hosts.md for how to run it.
services:
  # Replace this service with yours. Do not publish its ports, or clients could bypass Outrider.
  app:
    image: outrider:1.0.0-rc.3
    command: [ledger, --listen, "0.0.0.0:3000"]
    restart: unless-stopped

  outrider:
    image: outrider:1.0.0-rc.3
    # Compose turns $$ into $. Outrider expands the variable itself, so `ps` does not show the password.
    command: [run, --to, "app:3000", --listen, ":8080", --service, shop, --keys, "$${KEYS_URL}"]
    environment:
      KEYS_URL: postgres://postgres:${DB_PASSWORD:?choose a password}@db/postgres
    ports: ["127.0.0.1:8080:8080"]
    healthcheck:
      test: [CMD, outrider, ready]
      interval: 5s
    # Outrider starts last and stops first, so that your service and the database stay up while it drains.
    depends_on:
      app: {condition: service_started}
      db: {condition: service_healthy}
    # Covers drain.delay (5s), drain.timeout (25s), the --stop-timeout of `outrider exec` (10s) and a margin.
    stop_grace_period: 50s
    restart: unless-stopped

  db:
    build: {context: ., dockerfile: postgres.Dockerfile}
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:?choose a password}
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready --host 127.0.0.1
      interval: 5s
      start_period: 60s
    restart: unless-stopped

volumes:
  db:
