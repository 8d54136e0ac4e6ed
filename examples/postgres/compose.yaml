# The settings of all services that connect to the database.
x-client: &client
  image: postgres:17
  environment: {PGHOST: db, PGUSER: postgres}

services:
  db:
    image: postgres:17
    # The volume is on one machine, and Warren always runs the database there.
    volumes: ["data:/var/lib/postgresql/data"]
    stop_grace_period: 1m
    healthcheck:
      # With -h, the check fails until the image has finished setting up a new database.
      test: pg_isready -h 127.0.0.1 -U postgres
      start_period: 2m
      start_interval: 1s
    x-warren:
      # Puts the cluster's secret notes-password into an environment variable.
      secret: ["source=notes-password,env=POSTGRES_PASSWORD"]

  # Runs at the first deploy, and again when its image or its files have changed.
  migrate:
    <<: *client
    command: sh /migrations/migrate.sh
    volumes: ["./migrations:/migrations:ro"]
    restart: "no"
    depends_on:
      db: {condition: service_healthy}
    x-warren:
      secret: ["source=notes-password,env=PGPASSWORD"]

  # A placeholder for your application: it prints the notes, and then waits.
  app:
    <<: *client
    command: sh -c 'psql -c "select * from notes" && exec sleep infinity'
    init: true
    # Warren starts or updates this service only after the migration has succeeded.
    depends_on:
      migrate: {condition: service_completed_successfully}
    x-warren:
      secret: ["source=notes-password,env=PGPASSWORD"]

volumes:
  data:
