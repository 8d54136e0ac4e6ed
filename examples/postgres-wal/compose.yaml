services:
  db:
    image: postgres:17
    command: sh /scripts/start.sh
    volumes: ["data:/var/lib/postgresql/data", "archive:/archive", "./scripts:/scripts:ro"]
    stop_grace_period: 5m
    healthcheck:
      # The check fails during a recovery, which must end within start_period.
      test: pg_isready -h 127.0.0.1 -U postgres
      start_period: 12h
      start_interval: 1s
    x-warren:
      secret: ["source=ledger-password,env=POSTGRES_PASSWORD"]

  # Writes a base backup every day at 3:00 UTC, while the database keeps running.
  base:
    image: postgres:17
    command: sh /scripts/base.sh
    volumes: ["archive:/archive", "./scripts:/scripts:ro"]
    x-warren:
      schedule: "0 3 * * *"
      secret: ["source=ledger-password,env=PGPASSWORD"]

volumes:
  data:
    # Backups leave this volume out, because start.sh can rebuild it from the archive.
    x-warren: {backup: none}
  archive:
    # Its files never change once they have their names, so a backup need not pause the database.
    x-warren: {backup: files}
