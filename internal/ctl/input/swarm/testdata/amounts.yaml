services:
  db:
    image: app:1
    environment:
      memory: "1"
    ulimits:
      core:
        soft: 0
        hard: -1
    memswap_limit: 1024
    healthcheck:
      disable: true
    deploy:
      resources:
        limits:
          cpus: "2"
          memory: "1000"
          pids: 9
        reservations:
          cpus: "0.123"
          generic_resources:
            - discrete_resource_spec:
                kind: gpu
                value: 1
      rollback_config:
        parallelism: 0
