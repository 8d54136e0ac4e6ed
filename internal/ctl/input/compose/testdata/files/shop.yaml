# A web shop with a database, a cache, a worker and migrations that run first.
version: "3.8"

x-app: &app
  image: ${REGISTRY:-registry.example}/shop:${TAG:?choose a version}
  env_file: shop.env
  secrets:
    - db-password

services:
  web:
    <<: *app
    command: ["serve", "--port", "8080"]
    ports:
      - "8080:8080"
    depends_on:
      migrate:
        condition: service_completed_successfully
      cache:
        condition: service_started
    healthcheck:
      test: curl -fs http://localhost:8080/healthz || exit 1
      interval: 10s
      timeout: 3s
      retries: 5
      start_period: 30s
    deploy:
      replicas: 3
      labels:
        - traefik.enable=true
        - traefik.http.routers.shop.rule=Host(`shop.example.com`)
      update_config:
        parallelism: 1
        delay: 5s
        order: start-first
        failure_action: rollback
      resources:
        limits:
          cpus: "0.50"
          memory: 512M
        reservations:
          memory: 128M
    networks:
      - default
      - proxy

  worker:
    <<: *app
    command: work --queue "all jobs"
    stop_grace_period: 1m30s
    deploy:
      mode: global
      placement:
        constraints: [node.role==worker, "node.labels.disk != slow"]

  migrate:
    <<: *app
    command: migrate
    restart: on-failure:3
    depends_on:
      db:
        condition: service_healthy

  db:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
      POSTGRES_USER: shop
    secrets:
      - source: db-password
        uid: "999"
        mode: 0400
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: ["CMD", "pg_isready", "-U", "shop"]

  cache:
    image: redis:8
    command: redis-server --save ""
    tmpfs: /data:size=64m

secrets:
  db-password:
    file: db-password.txt

volumes:
  data:

networks:
  proxy:
    external: true
