# No task restarts, so a broken connection ends the load, which makes the next check fail.
x-task: &task
  configs: [databases.sh]
  entrypoint: [sh, /databases.sh]
  deploy: {restart_policy: {condition: none}, update_config: {monitor: 1s}}
x-ready: &ready {test: "test -e /tmp/ready", start_period: 5m, start_interval: 1s}
x-restored: &restored {type: bind, source: /srv/restored, target: /restored, x-warren: {backup: none}}

services:
  postgres:
    <<: *task
    image: ${REGISTRY}/postgres:15
    command: serve-postgres
    volumes: ["postgres:/var/lib/postgresql/data"]
    healthcheck: *ready
  postgres-clients:
    <<: *task
    image: ${REGISTRY}/postgres:15
    command: load-postgres
    init: true
    volumes: [*restored]
    depends_on: {postgres: {condition: service_healthy}}
  mariadb:
    <<: *task
    image: ${REGISTRY}/apps:1
    command: serve-mariadb
    volumes: ["mariadb:/data"]
    healthcheck: *ready
  mariadb-clients:
    <<: *task
    image: ${REGISTRY}/apps:1
    command: load-mariadb
    volumes: [*restored]
    depends_on: {mariadb: {condition: service_healthy}}
configs:
  databases.sh: {file: ./databases.sh}
volumes:
  postgres:
  mariadb:
