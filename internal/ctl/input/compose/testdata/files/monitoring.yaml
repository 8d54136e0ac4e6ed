# Prometheus with an exporter on each node, and a dashboard at one address of one node.
version: "3.3"
services:
  exporter:
    image: prom/node-exporter
    command:
      - "--path.procfs=/host/proc"
      - "--collector.filesystem.ignored-mount-points=^/(sys|proc)($$|/)"
    hostname: "{{.Node.Hostname}}"
    environment:
      - NODE_ID={{.Node.ID}}
    volumes:
      - /proc:/host/proc:ro
      - {type: bind, source: /sys, target: /host/sys, read_only: true}
    networks: [net]
    deploy:
      mode: global
      resources: {limits: {memory: 128M}, reservations: {memory: 64M}}
  prometheus:
    image: prom/prometheus
    configs:
      - source: prometheus
        target: /etc/prometheus/prometheus.yml
      - rules
    volumes: ["prometheus:/prometheus"]
    networks: [net]
    ports:
      - target: 9090
        published: 9090
        mode: host
    logging: {driver: json-file, options: {max-size: 5m, max-file: "2"}}
    deploy:
      placement:
        constraints: ["node.role ==  manager"]
        preferences: [{spread: node.labels.zone}]
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 2m}
  Grafana.Main:
    image: grafana/grafana
    container_name: dashboard
    ports: ["127.0.0.1:3000:3000"]
    networks: {net: {aliases: [charts]}}
    user: "472"
networks:
  net:
    driver: overlay
    attachable: true
configs:
  prometheus:
    template_driver: golang
    content: |
      global: {external_labels: {cluster: "${CLUSTER:-main}"}}
  rules:
    external: true
    name: shared-rules
volumes:
  prometheus: {}
